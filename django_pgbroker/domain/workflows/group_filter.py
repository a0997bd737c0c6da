"""``GroupFilter``, which selects the run groups to list."""

from dataclasses import dataclass

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.names import check_tenant_name, suggest
from django_pgbroker.domain.validation import read_text
from django_pgbroker.domain.workflows.dependency_states import GroupState


@dataclass(frozen=True)
class GroupFilter:
    """Selects the run groups that match every condition. An empty filter matches all groups.

    Args:
        state: ``open``, ``completed``, ``failed`` or ``cancelled``.
        unsealed: Whether the group still accepts members.
        overdue: Whether the group should have been sealed by now.
        text: A case-insensitive part of the name, up to 200 characters.
    """

    state: str | None = None
    unsealed: bool | None = None
    overdue: bool | None = None
    tenant: str | None = None
    text: str | None = None

    def __post_init__(self) -> None:
        self.group_state  # noqa: B018 - raises for an unknown state
        if self.tenant is not None:
            check_tenant_name(self.tenant)
        read_text("text", self.text)

    @property
    def group_state(self) -> GroupState | None:
        """``state`` as a ``GroupState``. Raises ``InvalidOption`` if it is unknown."""
        labels = {state.label: state for state in GroupState}
        if self.state is not None and self.state not in labels:
            raise InvalidOption(f"Unknown run group state {self.state!r}. {suggest(str(self.state), labels)}")
        return None if self.state is None else labels[self.state]


EVERY_GROUP = GroupFilter()
