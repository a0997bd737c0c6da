"""Validate the ``depends_on``, ``group``, ``name`` and ``key`` options, and convert dependencies to graph edges."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from itertools import islice
from typing import Any, NamedTuple

from django_pgbroker.domain.errors import InvalidOption, show_value
from django_pgbroker.domain.options import JobOptions
from django_pgbroker.domain.validation import (
    MAX_ID,
    NOT_GIVEN,
    TimeOrDuration,
    TimeSpec,
    plain,
    read_required_text,
    read_time_spec,
)
from django_pgbroker.domain.workflows.dependency_states import Callback, OnFailure

#: The maximum number of dependencies per job. For more, depend on a run group.
MAX_EDGES = 1_000
#: The maximum number of items in ``depends_on``, which can repeat a dependency.
MAX_ITEMS = 50_000


class TargetKind(IntEnum):
    """How a dependency refers to its target. ``MEMBER`` is a job's name in a run group, ``TEXT`` an unresolved name."""

    JOB = 0
    GROUP = 1
    MEMBER = 2
    KEY = 3
    GROUP_NAME = 4
    SIGNAL = 5
    TEXT = 6


_BY_ID = frozenset({TargetKind.JOB, TargetKind.GROUP})
_NAMED = (TargetKind.MEMBER, TargetKind.KEY, TargetKind.GROUP_NAME)

_MAX_REFERENCE_KEYS = 3

_POLICIES = {policy.label: policy for policy in OnFailure}

#: The forms of a dict reference, for error messages.
_REFERENCES = (
    '{"kind": "job", "id": 7}, {"kind": "job", "key": "k"}, {"kind": "job", "group": "g", "name": "n"}, '
    '{"kind": "group", "name": "g"} or {"kind": "signal", "name": "s", "deadline": timedelta(days=1)}'
)


@dataclass(frozen=True)
class Dependency:
    """An item of `depends_on` with a failure policy or a deadline.

    Attributes:
        target: A `JobHandle`, a `RunGroupHandle`, a job ID, a name, or a reference such as `{"kind": "job", "key":
            "import"}` or `{"kind": "signal", "name": "paid"}`.
        on_failure: What happens to the waiting job if the dependency fails. `"cancel"` cancels it, `"release"` lets it
            run, and `"hold"` keeps it blocked for an operator to decide.
        deadline: When the dependency fails if it is still unmet, as a datetime, a timedelta or seconds. A duration
            starts when the job's other dependencies are met. If several have one, those of jobs and run groups start
            together, and then those of signals. Required for signals and deferred dependencies.
        deferred: Whether the target may be enqueued later. Requires a reference by name or key.

    Examples:
        ```python
        export = export_orders.enqueue()
        clean_up.using(depends_on=Dependency(export, on_failure="release")).enqueue()
        ```
    """

    target: Any
    on_failure: str | OnFailure = "cancel"
    deadline: TimeOrDuration | None = None
    deferred: bool = False


class Target(NamedTuple):
    """The job, run group or signal that an edge waits for.

    Args:
        kind: Determines which of the other fields are set.
        id: The ID of a job or a group.
        name: The name of a member, key, group or signal. For ``TEXT``, it can be any of the first three.
        group: The name of a member's group, or ``None`` for the new job's own group.
    """

    kind: TargetKind
    id: int | None = None
    name: str | None = None
    group: str | None = None

    def __str__(self) -> str:
        match self.kind:
            case TargetKind.JOB:
                return f"job {self.id}"
            case TargetKind.GROUP:
                return f"run group {self.id}"
            case TargetKind.MEMBER:
                return f"job {self.name!r} of {f'run group {self.group!r}' if self.group else 'its own run group'}"
            case TargetKind.KEY:
                return f"the job with key {self.name!r}"
            case TargetKind.GROUP_NAME:
                return f"run group {self.name!r}"
            case TargetKind.SIGNAL:
                return f"signal {self.name!r}"
            case TargetKind.TEXT:
                return repr(self.name)


class Edge(NamedTuple):
    """A dependency to be stored.

    Args:
        deadline: When the dependency fails if it is still unmet.
        is_deferred: Whether the target may be created later.
        callback: For a callback, the group outcome that it waits for.
        using: The database alias of a target that was given as a handle.
    """

    target: Target
    on_failure: OnFailure = OnFailure.CANCEL
    deadline: TimeSpec = NOT_GIVEN
    is_deferred: bool = False
    callback: Callback | None = None
    using: str | None = None


class Links(NamedTuple):
    """A job's dependencies, run group and names.

    Args:
        tenant: The group's tenant, if its handle has it.
        using: The group's database alias.
        name: The job's name within its group.
        key: The job's key within its tenant.
    """

    edges: tuple[Edge, ...] = ()
    group_id: int | None = None
    tenant: str | None = None
    using: str | None = None
    name: str | None = None
    key: str | None = None


NO_LINKS = Links()


def read_links(options: JobOptions, *, is_member: bool = False) -> Links | None:
    """Return the links in a job's options, or ``None`` if there are none. Raise ``InvalidOption`` if one is invalid.

    Args:
        is_member: Whether a workflow puts the job in a run group.
    """
    if options.depends_on is None and options.group is None and options.name is None and options.key is None:
        return None
    group = options.group
    if group is None and not is_member and options.name is not None:
        raise InvalidOption(
            "name identifies a job within a run group and requires group=. To identify a job within its tenant, use "
            "key=."
        )
    if group is not None and _kind_of_handle(group) is not TargetKind.GROUP:
        raise InvalidOption(
            f"group must be a RunGroupHandle from run_group(), open_group() or find_group(), got {show_value(group)}."
        )
    links = Links(
        edges=read_dependencies(options.depends_on),
        group_id=None if group is None else _read_id("group.id", group.id),
        tenant=getattr(group, "tenant", None),
        using=getattr(group, "using", None),
        name=None if options.name is None else read_required_text("name", options.name),
        key=None if options.key is None else read_required_text("key", options.key),
    )
    if group is None and not is_member:
        for edge in links.edges:
            if edge.target.kind is TargetKind.MEMBER and edge.target.group is None:
                raise InvalidOption(
                    f"depends_on refers to {edge.target}, but the new job has no run group. Pass group= or add "
                    '"group" to the reference.'
                )
    return None if links == NO_LINKS else links


def read_dependencies(depends_on: object) -> tuple[Edge, ...]:
    """Return the distinct edges for one ``depends_on`` item or a list of them, or raise ``InvalidOption``."""
    if depends_on is None:
        return ()
    items: Collection[object] = depends_on if isinstance(depends_on, list | tuple | set | frozenset) else [depends_on]
    # Handles with different aliases stay separate until it is known whether the aliases are the same database.
    edges: dict[Edge, None] = {}
    for item in items:
        edges[read_edge(item)] = None
        if len(edges) > MAX_EDGES or len(items) > MAX_ITEMS:
            raise InvalidOption(
                f"depends_on has {len(items):,} items, but the limit is {MAX_EDGES:,}. Put those jobs in a "
                "run_group() and depend on the group."
            )
    deduplicate_edges(edges)
    return tuple(edges)


def list_candidates(target: Target) -> list[Target]:
    """Return the targets that a name can refer to, or none for a target that is not a name."""
    if target.kind is TargetKind.TEXT:
        return [Target(kind, name=target.name) for kind in _NAMED]
    return [target] if target.kind in _NAMED else []


def deduplicate_edges(edges: Iterable[Edge]) -> tuple[Edge, ...]:
    """Return one edge per target. Raise ``InvalidOption`` if a target appears twice with different options."""
    known: dict[Target, Edge] = {}
    for edge in edges:
        if known.setdefault(edge.target, edge)._replace(using=edge.using) != edge:
            raise InvalidOption(
                f"depends_on lists {edge.target} twice with different policies or deadlines. Remove one of them."
            )
    return tuple(known.values())


def read_edge(item: object) -> Edge:
    """Validate one item of ``depends_on``, or raise ``InvalidOption``."""
    given = item if isinstance(item, Dependency) else Dependency(item)
    target, own_deadline = _read_target(given.target)
    if given.deadline is not None and own_deadline is not None:
        raise InvalidOption(f"depends_on sets the deadline for {target} twice. Remove one of them.")
    edge = Edge(
        target,
        read_failure_policy(given.on_failure),
        read_time_spec("The dependency's deadline", given.deadline if own_deadline is None else own_deadline),
        _read_deferred(given.deferred, target),
        using=getattr(given.target, "using", None) if target.kind in _BY_ID else None,
    )
    if edge.deadline == NOT_GIVEN and (edge.is_deferred or target.kind is TargetKind.SIGNAL):
        reason = "may never be enqueued" if edge.is_deferred else "may never be sent"
        raise InvalidOption(
            f"depends_on requires a deadline for {target} because it {reason}. Use Dependency(..., "
            "deadline=timedelta(days=1))."
        )
    return edge


def _read_target(target: object) -> tuple[Target, TimeOrDuration | None]:
    if (kind := _kind_of_handle(target)) is not None:
        return Target(kind, _read_id("The ID of a handle in depends_on", target.id)), None  # type: ignore[attr-defined]
    if isinstance(target, Mapping):
        return _read_reference(target)
    if isinstance(target, str):
        return Target(TargetKind.TEXT, name=read_required_text("A name in depends_on", target)), None
    if type(plain(target)) is int:
        return Target(TargetKind.JOB, _read_id("A job ID in depends_on", target)), None
    raise InvalidOption(
        "depends_on items must be job or run group handles, job IDs, names, references or Dependency objects, got "
        f"{show_value(target)}. A reference is one of {_REFERENCES}."
    )


def _read_reference(reference: Mapping[Any, Any]) -> tuple[Target, TimeOrDuration | None]:
    match {str(plain(name)): value for name, value in islice(reference.items(), _MAX_REFERENCE_KEYS + 1)}:
        case {"kind": "job", "id": job_id, **rest} if not rest:
            return Target(TargetKind.JOB, _read_id("id in depends_on", job_id)), None
        case {"kind": "job", "key": key, **rest} if not rest:
            return Target(TargetKind.KEY, name=read_required_text("key in depends_on", key)), None
        case {"kind": "job", "name": name, **rest} if rest.keys() <= {"group"}:
            group = rest.get("group")
            group_name = None if group is None else read_required_text("group in depends_on", group)
            return Target(
                TargetKind.MEMBER, name=read_required_text("name in depends_on", name), group=group_name
            ), None
        case {"kind": "group", "name": name, **rest} if not rest:
            return Target(TargetKind.GROUP_NAME, name=read_required_text("name in depends_on", name)), None
        case {"kind": "signal", "name": name, **rest} if rest.keys() <= {"deadline"}:
            signal = Target(TargetKind.SIGNAL, name=read_required_text("name in depends_on", name))
            return signal, rest.get("deadline")
    raise InvalidOption(f"Invalid reference {show_value(reference)} in depends_on. Use {_REFERENCES}.")


def read_failure_policy(given: object) -> OnFailure:
    """Validate an ``on_failure`` option, or raise ``InvalidOption``."""
    if isinstance(given, OnFailure):
        return given
    if isinstance(given, str) and given in _POLICIES:
        return _POLICIES[given]
    choices = ", ".join(repr(policy.label) for policy in OnFailure)
    raise InvalidOption(f"on_failure must be one of {choices}, got {show_value(given)}.")


def _read_deferred(given: object, target: Target) -> bool:
    if not isinstance(given, bool):
        raise InvalidOption(f"deferred must be True or False, got {show_value(given)}.")
    if given and target.kind is TargetKind.TEXT:
        raise InvalidOption(
            f"A deferred dependency requires a reference, got the plain name {target}. Use {_REFERENCES}."
        )
    if given and target.kind not in _NAMED:
        raise InvalidOption(f"deferred=True does not apply to {target}. Remove it.")
    return given


def _read_id(name: str, value: object) -> int:
    value = plain(value)
    if type(value) is int and 0 < value <= MAX_ID:
        return value
    raise InvalidOption(f"{name} must be a positive integer, got {show_value(value)}.")


def _kind_of_handle(target: object) -> TargetKind | None:
    """Return the kind of a job or run group handle. Handles declare it, because this layer can't import them."""
    kind = getattr(type(target), "dependency_kind", None)
    return kind if isinstance(kind, TargetKind) else None
