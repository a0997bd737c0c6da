"""The types that describe an operator action, and the default roles. The actions are declared in ``domain.actions``."""

from collections.abc import Callable, Iterable
from dataclasses import KW_ONLY, dataclass
from enum import Enum, IntEnum, auto
from typing import Any, Literal

from django_pgbroker.domain.states import JobState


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


class Kind(Enum):
    """The type of a parameter, which selects its form field and its command-line parser."""

    FLAG = auto()
    INTEGER = auto()
    NUMBER = auto()
    NAME = auto()
    LONG_TEXT = auto()
    QUEUE = auto()
    TENANT = auto()
    PRIORITY = auto()
    JSON = auto()
    #: A JSON object of handler arguments.
    ARGUMENTS = auto()
    #: A time in the future.
    TIME = auto()
    #: A start time, which the function receives as either ``delay`` or ``run_at``.
    START = auto()


@dataclass(frozen=True)
class Parameter:
    """A value that an action accepts.

    Args:
        name: The keyword argument of the action's function, and the name of the form field.
        kind: The type.
        label: The label of the form field. Not needed if the action has no confirmation page.
        help: The help text of the form field and of the command-line option.
        flag: The command-line option, if it is not ``--name``. Without leading dashes, it is a positional argument.
        required: Whether a value must be given.
        default: The value to use if none is given.
        minimum, maximum: The limits that the form checks. For text, ``maximum`` is the length.
        initial: Returns the form field's initial value for a model instance.
        choices: Returns the form field's choices for a model instance.
        filter_only: Whether the admin shows the field only when jobs are selected by a filter.
    """

    name: str
    kind: Kind
    label: str = ""
    help: str = ""
    _: KW_ONLY
    flag: str = ""
    required: bool = False
    default: Any = None
    minimum: float | None = None
    maximum: int | None = None
    initial: Callable[[Any], Any] | None = None
    choices: Callable[[Any], Iterable[str]] | None = None
    filter_only: bool = False


@dataclass(frozen=True, eq=False)
class Action:
    """An operator action. Its permission, audit name, admin button, form and subcommand derive from this declaration.

    Text is in English and is translated when the admin displays it. ``%(target)s`` stands for the selected objects.

    Args:
        name: The name in the audit log, such as ``job.cancel``. It is stored data and must never change.
        label: The button label.
        done: The past participle for result messages: "3 jobs were *cancelled*".
        permission: The codename of the Django permission that allows the action.
        role: The lowest role that has the permission by default.
        function: The dotted path of the function that performs the action. It receives the target, the parameters,
            ``actor``, ``reason``, ``source`` and ``using``. It is a path because models import the declarations.
        admin_function: Replaces ``function`` in the admin, if that can take too long for a request.
        parameters: The values that the form and the subcommand accept.
        states: The job states that the action applies to. Empty for actions that change no jobs.
        by_filter: The states that a filter can select. Defaults to ``states``. Empty for actions on a single job.
        unchanged: The message to show when the function returns ``False``.
        offered_on: The subject whose admin page and command offer the action. Defaults to ``subject``.
        select: Converts the object on that page to the function's target.
        title: The heading of the confirmation page. Without it, the admin generates no button.
        prompt: The "Are you sure" question on the confirmation page.
        consequence: The description of the effect on the confirmation page.
        condition: Returns whether a model instance gets the button. By default, ``states`` decides.
        version: Returns the values of a model instance that the action replaces or depends on. The admin refuses the
            action if they have changed since its page was opened.
        takes_cutoff: Whether the function accepts ``finished_before``, to which a confirmation passes its time.
        needs_reason: Whether the admin requires a reason.
        takes_reason: Whether the admin asks for an optional reason, even if the action needs no confirmation.
        tone: The button style. Both ``caution`` and ``danger`` (for data loss) always require confirmation.
        is_primary: Whether the button comes first.
        is_bulk: Whether the admin offers the action for several rows. Implied on the lists of jobs.
        help: The description of the subcommand. Without it, no subcommand is generated.
        command: The name of the subcommand. Defaults to ``slug`` with hyphens.
        examples: Example arguments for the subcommand's help, one per line.
    """

    name: str
    label: str
    done: str
    permission: str
    role: Role
    _: KW_ONLY
    function: str = ""
    admin_function: str = ""
    parameters: tuple[Parameter, ...] = ()
    states: frozenset[JobState] = frozenset()
    by_filter: frozenset[JobState] | None = None
    unchanged: str = ""
    offered_on: str = ""
    select: Callable[[Any], Any] = lambda target: target
    title: str = ""
    prompt: str = ""
    consequence: str = ""
    condition: Callable[[Any], bool] | None = None
    version: Callable[[Any], object] | None = None
    takes_cutoff: bool = False
    needs_reason: bool = False
    takes_reason: bool = False
    tone: Literal["", "caution", "danger"] = ""
    is_primary: bool = False
    is_bulk: bool = False
    help: str = ""
    command: str = ""
    examples: str = ""

    def __eq__(self, other: object) -> bool:
        """Compare by name: an action that is also offered on another subject is still the same action."""
        return isinstance(other, Action) and self.name == other.name

    def __hash__(self) -> int:
        return hash(self.name)

    @property
    def subject(self) -> str:
        """The part of the name before the dot, such as ``job`` or ``run_group``."""
        return self.name.partition(".")[0]

    @property
    def slug(self) -> str:
        """The part of the name after the dot, used in admin URLs."""
        return self.name.partition(".")[2]

    @property
    def filter_states(self) -> frozenset[JobState]:
        """The states that a filter can select."""
        return self.states if self.by_filter is None else self.by_filter

    @property
    def matched_states(self) -> frozenset[JobState]:
        """The states that a filter selects if it names none."""
        return frozenset({JobState.DEAD}) if JobState.DEAD in self.filter_states else self.filter_states

    @property
    def can_run_in_background(self) -> bool:
        """Whether the action may change so many jobs that its function accepts ``in_background``."""
        return bool(self.filter_states if self.subject == "job" else self.states)

    def applies_to(self, state: JobState) -> bool:
        """Return whether the action can change a job in this state."""
        return state in self.states
