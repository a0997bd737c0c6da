"""Convert a failed step's exception to a value that can be saved, and back, without pickling or importing anything."""

from asyncio import CancelledError
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from django_pgbroker.domain.directives import Discard, Snooze
from django_pgbroker.domain.errors import ResultNotStored
from django_pgbroker.domain.failures.classification import find_loaded, list_classes, name_class
from django_pgbroker.domain.missing_values import MissingValue
from django_pgbroker.domain.text import bounded_repr

_MAX_GROUPED = 20
_MAX_CAUSES = 3
_OS_ERROR_FIELDS = ("errno", "strerror")


class AttributeNotStored(ResultNotStored, AttributeError):
    """Libraries inspect an exception with ``getattr()`` and a default, which must not fail."""


class _PartialObject:
    """An attribute of which at most the numbers were saved, such as the ``status_code`` of an HTTP response."""

    def __init__(self, name: str, numbers: Mapping[str, Any]) -> None:
        vars(self).update(numbers, _name=name)

    def __getattr__(self, name: str) -> Any:
        raise AttributeNotStored(
            f"The attribute {vars(self).get('_name')!r} of a failed step's exception was stored without {name!r}. In "
            "the step, raise an exception of your own with the values that you need."
        )


def _list_numbers(value: object) -> dict[str, Any]:
    """Texts are left out, because those of a response or a request can be credentials."""
    fields = {} if type(value) is MissingValue else getattr(value, "__dict__", {})
    return {name: +each for name, each in fields.items() if isinstance(each, int) and not name.startswith("_")}


def save_error(
    error: BaseException, keep: Callable[[Mapping[str, Any]], dict[str, Any]], causes: int = _MAX_CAUSES
) -> dict[str, Any]:
    """Return an exception's classes, arguments, attributes and causes. ``keep`` selects the values to save."""
    if isinstance(error, CancelledError):
        error = TimeoutError()  # What asyncio.timeout() made of it. A later attempt has nothing to cancel.
    elif isinstance(error, Snooze):  # Repeated without the step, it would keep the job waiting forever.
        error = Discard("The step raised Snooze, but it can't run again, because the handler went on to another step.")
    attributes = {name: value for name, value in vars(error).items() if not name.startswith("__")}
    if isinstance(error, OSError):
        attributes |= {name: value for name in _OS_ERROR_FIELDS if (value := getattr(error, name)) is not None}
    kept = keep(attributes)
    saved: dict[str, Any] = {
        "classes": [name_class(kind) for kind in list_classes(error) if issubclass(kind, BaseException)],
        "attributes": kept,
        "missing": {name: keep(_list_numbers(value)) for name, value in attributes.items() if name not in kept},
    }
    args = error.args
    if isinstance(error, BaseExceptionGroup):
        args = (error.message,)
        saved["errors"] = [save_error(each, keep, causes) for each in error.exceptions[:_MAX_GROUPED]]
    if causes and error.__cause__ is not None:
        saved["cause"] = save_error(error.__cause__, keep, causes - 1)
    saved["args"] = [(keep({"": each}) or keep({"": bounded_repr(type(each))})).get("") for each in args]
    return saved


def restore_error(saved: Mapping[str, Any]) -> BaseException:
    """Return an exception that the same ``except`` clauses catch. If its class is gone, use the nearest base class.

    ``__init__()`` is not called, because its parameters often differ from the exception's ``args``.
    """
    args = list(saved["args"])
    if "errors" in saved:
        args.append([restore_error(each) for each in saved["errors"]])
    error: BaseException = Exception(*args)
    for name in saved["classes"]:
        with suppress(Exception):
            kind = _find_class(name)
            error = kind.__new__(kind, *args)
            error.args = tuple(args)
            break
    if "cause" in saved:
        object.__setattr__(error, "__cause__", restore_error(saved["cause"]))
    for name, numbers in saved["missing"].items():
        vars(error)[name] = _PartialObject(name, numbers)
    for name, value in saved["attributes"].items():
        with suppress(Exception):
            object.__setattr__(error, name, value)
    return error


def _find_class(name: str) -> type[BaseException]:
    """Return the exported class of this name, or else the newest, because no module exports botocore's.

    Logging and Celery create classes with the names of others.
    """
    if isinstance(exported := find_loaded(name), type) and issubclass(exported, BaseException):
        return exported
    classes = [BaseException]
    for kind in classes:
        classes += type.__subclasses__(kind)
    return [kind for kind in classes if name_class(kind) == name and "is_stand_in" not in vars(kind)][-1]
