"""Who may do what by default: three roles, each of which includes the one before."""

from enum import IntEnum


class Role(IntEnum):
    """A default set of permissions, which includes those of the lower roles. ``pgbroker_roles`` creates its group."""

    #: Can view every admin page.
    VIEWER = 1
    #: Can also cancel, retry and pause.
    OPERATOR = 2
    #: Can also redrive, purge, edit arguments and enqueue manually.
    ADMIN = 3

    @property
    def group_name(self) -> str:
        """The name of the role's Django group."""
        return f"pgbroker {self.name.lower()}"
