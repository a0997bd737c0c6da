"""Which run groups a list shows. Made by callers, commands and screens."""

from dataclasses import dataclass

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.names import check_tenant_name, suggest
from django_pgbroker.domain.options import read_text
from django_pgbroker.domain.workflows.dependency_states import GroupState


@dataclass(frozen=True)
class GroupFilter:
    """All that is given must hold; nothing given means every group.

    Args:
        state: ``open``, ``completed`` or ``failed``.
        unsealed: True for those that still take members, False for the others.
        overdue: True for those that should have been sealed by now, False for the others.
        tenant: exact name.
        text: that the name contains, in whatever case; up to 200 characters.
    """

    state: str | None = None
    unsealed: bool | None = None
    overdue: bool | None = None
    tenant: str | None = None
    text: str | None = None

    def __post_init__(self) -> None:
        """Check all values.

        Raises:
            InvalidOption: a state that does not exist, or a text that cannot be shown.
            InvalidName: a name that no tenant can have.
        """
        self.chosen_state  # noqa: B018 - raises for a word that is no state
        if self.tenant is not None:
            check_tenant_name(self.tenant)
        read_text("text", self.text)

    @property
    def chosen_state(self) -> GroupState | None:
        """The state as a member.

        Raises:
            InvalidOption: a word that is none.
        """
        labels = {state.label: state for state in GroupState}
        if self.state is not None and self.state not in labels:
            raise InvalidOption(f"Unknown run group state {self.state!r}. {suggest(str(self.state), labels)}")
        return None if self.state is None else labels[self.state]


EVERY_GROUP = GroupFilter()
