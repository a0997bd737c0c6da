"""The actor of an action: a Django user whose permissions are checked, or trusted code."""

from dataclasses import dataclass
from typing import Any, Protocol

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.validation import read_text


class UserLike(Protocol):
    """An instance of the project's user model."""

    pk: Any
    is_active: Any

    def get_username(self) -> str:
        """Return the name to record in the audit log."""

    def has_perm(self, perm: str, obj: Any = None) -> bool:
        """Return whether the user has a Django permission."""


#: The values that callers can pass as ``actor=``.
type ActorLike = str | UserLike


@dataclass(frozen=True)
class Actor:
    """The requester of an action, as recorded in the audit log.

    Attributes:
        name: Up to 200 characters.
        source: ``ui``, ``command``, ``code`` or ``duty`` (a maintenance task).
        reason: Up to 200 characters.
        user: The user whose permissions are checked, or ``None`` for trusted code.
    """

    name: str
    source: str
    reason: str | None = None
    user: UserLike | None = None


def read_actor(actor: ActorLike, source: str, reason: str | None) -> Actor:
    """Validate the ``actor``, ``source`` and ``reason`` arguments of an action. A name instead of a user is trusted.

    Raises:
        InvalidOption: A value cannot be shown in the audit log.
    """
    if isinstance(actor, str):
        user, name = None, actor
    elif hasattr(actor, "has_perm"):
        user, name = actor, str(actor.get_username()) or "anonymous"
    else:
        raise InvalidOption(f"actor must be a Django user or a name, got {show_value(actor)}.")
    checked_name, checked_source = read_text("actor", name), read_text("source", source)
    if checked_name is None or checked_source is None:
        raise InvalidOption("actor and source are required.")
    return Actor(checked_name, checked_source, read_text("reason", reason or None), user)
