"""Classes of errors for the tests of classification and policies."""


class Refused(Exception):
    """The base of the three."""


class CardRefused(Refused):
    pass


class StolenCard(CardRefused):
    pass


class Outer:
    class Inner(Exception):
        pass


class OddMeta(type):
    """A metaclass that answers nothing that is asked of a class."""

    def __getattribute__(cls, name):
        if name in ("__mro__", "__module__", "__qualname__", "__name__"):
            raise RuntimeError(f"no {name}")
        return super().__getattribute__(name)


class Odd(Exception, metaclass=OddMeta):
    pass
