"""Convert subclasses of ``str`` and ``int``, such as Django's choices, to their plain values."""

from typing import Any


def plain(value: Any) -> Any:
    """Return an instance of a ``str`` or ``int`` subclass as an exact ``str`` or ``int``.

    Any other value is returned unchanged. That includes ``True`` and ``False``, so validators still reject them.
    """
    kind = type(value)
    if kind is str or kind is int or kind is bool:
        return value
    # str() and int() would call the subclass: str(Queue.MAIL) is "Queue.MAIL" for ``class Queue(str, Enum)``.
    if issubclass(kind, str):
        return str.__str__(value)
    if issubclass(kind, int):
        return int.__int__(value)
    return value


def make_fields_plain(instance: object) -> None:
    """Apply ``plain()`` to every field of a frozen dataclass. Call it first in ``__post_init__()``."""
    fields = vars(instance)
    for name, value in fields.items():
        if value is not None:
            fields[name] = plain(value)
