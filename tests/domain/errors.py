"""Exception classes for the tests of error classification and retry policies."""


class Refused(Exception):
    """The root of a three-level exception hierarchy."""


class CardRefused(Refused):
    pass


class StolenCard(CardRefused):
    pass


class Outer:
    class Inner(Exception):
        pass


class OpaqueMeta(type):
    """A metaclass that raises when a class's name, module or MRO is read."""

    def __getattribute__(cls, name):
        if name in ("__mro__", "__module__", "__qualname__", "__name__"):
            raise RuntimeError(f"no {name}")
        return super().__getattribute__(name)


class OpaqueError(Exception, metaclass=OpaqueMeta):
    pass
