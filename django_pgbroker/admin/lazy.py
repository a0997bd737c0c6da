"""Register ``ModelAdmin`` classes without importing them.

Django imports this package in every process, but only system checks and the URLconf use the classes. Until then, the
site holds a placeholder, which turns into an instance of the real class when one of its attributes is read or set.
"""

from typing import Any

from django.contrib.admin import AdminSite, ModelAdmin
from django.db.models import Model
from django.forms import MediaDefiningClass
from django.utils.module_loading import import_string


class _PlaceholderClass(MediaDefiningClass):
    """Makes ``type(site.get_model_admin(Job))`` act as the real class when a project subclasses or inspects it."""

    def __new__(cls, name: str, bases: tuple[type, ...], attrs: dict[str, Any]) -> Any:
        if not any(isinstance(base, cls) for base in bases):
            return super().__new__(cls, name, bases, attrs)
        return type(name, tuple(_real_class(base) if isinstance(base, cls) else base for base in bases), attrs)

    def __getattribute__(cls, name: str) -> Any:  # noqa: N805
        return super().__getattribute__(name) if name.startswith("__") else getattr(_real_class(cls), name)

    def __setattr__(cls, name: str, value: Any) -> None:  # noqa: N805
        setattr(_real_class(cls), name, value)

    def __instancecheck__(cls, instance: object) -> bool:  # noqa: N805
        return isinstance(instance, _real_class(cls))

    def __subclasscheck__(cls, subclass: type) -> bool:  # noqa: N805
        return issubclass(subclass, _real_class(cls))


class _Placeholder(ModelAdmin):  # type: ignore[type-arg]
    def __init__(self, model: type[Model], admin_site: AdminSite) -> None:
        object.__getattribute__(self, "__dict__").update(model=model, admin_site=admin_site)

    def __getattribute__(self, name: str) -> Any:
        # isinstance() ignores __class__ if reading it changes the instance's type.
        if name == "__class__" and isinstance(placeholder := type(self), _PlaceholderClass):
            return _real_class(placeholder)
        return getattr(_load(self), name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(_load(self), name, value)


def _real_class(placeholder: type) -> Any:
    return import_string(vars(placeholder)["_path"])


def _load(instance: object) -> object:
    state, placeholder = object.__getattribute__(instance, "__dict__"), type(instance)
    if isinstance(placeholder, _PlaceholderClass):  # Otherwise, another thread has just loaded it.
        real = _real_class(placeholder)(state["model"], state["admin_site"])
        for name, value in vars(real).items():
            state.setdefault(name, value)
        object.__setattr__(instance, "__class__", type(real))
    return instance


def lazy_admin(path: str) -> Any:
    """Return a class to register in place of the ``ModelAdmin`` at the dotted ``path``."""
    module, _, name = path.rpartition(".")
    return type.__new__(_PlaceholderClass, name, (_Placeholder,), {"__module__": module, "_path": path})
