"""A stand-in for a value that could not be stored, so that only the code that uses the value fails."""

from typing import Any, NoReturn

from django_pgbroker.domain.errors import ResultNotStored

_BINARY = "add sub mul matmul truediv floordiv mod divmod pow lshift rshift and or xor"
_OTHERS = (
    "bool bytes call complex contains delattr delitem eq float format fspath ge getitem gt hash index int iter le len "
    "lt ne next reversed round setattr setitem str abs neg pos invert trunc floor ceil enter exit aiter await"
)


class MissingValue:
    """Raises ``ResultNotStored`` on any use that Python lets an object notice, apart from ``repr()``."""

    __slots__ = ("message",)

    def __init__(self, message: str) -> None:
        object.__setattr__(self, "message", message)

    def __repr__(self) -> str:
        return f"<missing value: {object.__getattribute__(self, 'message')}>"

    def __getattribute__(self, name: str) -> Any:
        """This includes ``__class__``, which ``isinstance()`` and ``json.dumps()`` read."""
        _refuse(self)


def _refuse(value: object, *_: object, **__: object) -> NoReturn:
    raise ResultNotStored(object.__getattribute__(value, "message"))


for _name in (*_BINARY.split(), *(f"r{name}" for name in _BINARY.split()), *_OTHERS.split()):
    setattr(MissingValue, f"__{_name}__", _refuse)


def require[T](value: T) -> T:
    """Return a value, or raise ``ResultNotStored`` if it is missing."""
    if type(value) is MissingValue:
        _refuse(value)
    return value
