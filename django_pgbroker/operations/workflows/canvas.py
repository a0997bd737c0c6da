"""``chain()``, ``group()`` and ``chord()``, which build workflows. ``planning.py`` turns them into jobs."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import batched
from typing import Any, Never, TypeGuard

from asgiref.sync import sync_to_async

from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import describe_unknown
from django_pgbroker.domain.workflows.dependencies import read_failure_policy
from django_pgbroker.domain.workflows.dependency_states import Callback
from django_pgbroker.lazy import lazy_function
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Chainable, Signature, reject_deduplication, show_step
from django_pgbroker.operations.workflows.group_options import read_callbacks, read_group
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle

type Step = Signature[Any] | Chain | Group | Chord

# A dotted path, because that module imports this one.
_enqueue_workflow = lazy_function("django_pgbroker.operations.workflows.planning.enqueue_workflow")

#: The jobs, chains, groups and chords of one workflow. A step counts each time that it appears.
MAX_STEPS = 1_000_000
#: Each level of run groups delays the end of the outermost. A chain that only extends another adds no level.
MAX_NESTING = 1_000

#: The arguments of ``run_group()`` that ``group()`` accepts.
_CALLBACKS = ("on_completed", "on_failed", "on_ended")
_GROUP_OPTIONS = ("completion", "parent", "fails_when_empty", "tenant", "created_by")


@dataclass(frozen=True, eq=False, repr=False)
class Chain(Chainable):
    """Steps that run one after another. Create one with `chain()`.

    Attributes:
        parts: The steps as they were passed.
        on_failure: What happens to a step if the previous one fails.
    """

    parts: tuple[Step, ...]
    on_failure: str = "cancel"

    def __post_init__(self) -> None:
        _measure(self, self.parts)

    @cached_property
    def steps(self) -> tuple[Step, ...]:
        """The steps, in order. A chain with the same `on_failure` is replaced by its steps."""
        steps, remaining = [], [*reversed(self.parts)]
        while remaining:
            step = remaining.pop()
            if _extends(step, self):
                remaining += reversed(step.parts)
            else:
                steps.append(step)
        return tuple(steps)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Chain) and (self.steps, self.on_failure) == (other.steps, other.on_failure)

    def __hash__(self) -> int:
        return hash(self.steps)

    def __reduce__(self) -> tuple[Any, ...]:
        return Chain, (self.steps, self.on_failure)

    def __repr__(self) -> str:
        return f"Chain(steps={self.steps!r}, on_failure={self.on_failure!r})"

    def enqueue(self, *, using: str | None = None) -> Any:
        """Enqueue all steps atomically and return the handle of the last one.

        Raises the same exceptions as the `enqueue()` function.

        Args:
            using: The database alias. Defaults to the `DATABASE` setting.

        Returns:
            A `RunGroupHandle` if the last step is a group, otherwise a `JobHandle`.
        """
        return _enqueue_workflow(self, using)

    async def aenqueue(self, *, using: str | None = None) -> Any:
        """Async version of `enqueue()`."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(using=using)


@dataclass(frozen=True)
class Group(Chainable):
    """Steps that run in parallel. Create one with `group()`.

    Attributes:
        steps: The steps.
        name: The name of the run group, or `None` to generate one.
        on_failure: What happens to the steps if the step before the group fails.
        options: The options of the run group, as `(name, value)` pairs.
    """

    steps: tuple[Step, ...]
    name: str | None = None
    on_failure: str | None = None
    options: tuple[tuple[str, Any], ...] = ()

    def __post_init__(self) -> None:
        _measure(self, self.steps)

    @property
    def group_options(self) -> dict[str, Any]:
        return _pick_options(dict(self.options), _GROUP_OPTIONS) if self.options else {}

    @property
    def callbacks(self) -> Mapping[Callback, Signature[Any]]:
        return read_callbacks(**_pick_options(dict(self.options), _CALLBACKS)) if self.options else {}

    @property
    def tenant(self) -> str | None:
        options = dict(self.options)
        return options.get("tenant") or getattr(options.get("parent"), "tenant", None)

    def enqueue(self, *, using: str | None = None) -> RunGroupHandle:
        """Enqueue all steps atomically in a sealed run group and return its handle.

        Raises the same exceptions as the `enqueue()` function and `run_group()`.

        Args:
            using: The database alias. Defaults to that of the parent group, then to the `DATABASE` setting.
        """
        parent = dict(self.options).get("parent")
        handle = _enqueue_workflow(self, using or (parent.using if parent else None))
        assert isinstance(handle, RunGroupHandle)
        return handle

    async def aenqueue(self, *, using: str | None = None) -> RunGroupHandle:
        """Async version of `enqueue()`."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(using=using)


@dataclass(frozen=True)
class Chord(Chainable):
    """A group followed by a job that receives its results. Create one with `chord()`.

    Attributes:
        header: The group that runs first.
        body: The job that runs after the group.
        on_failure: What happens to the body if the group fails.
    """

    header: Group
    body: Signature
    on_failure: str = "cancel"

    def __post_init__(self) -> None:
        _measure(self, (self.header, self.body))

    def enqueue(self, *, using: str | None = None) -> JobHandle:
        """Enqueue all steps atomically and return the handle of the body.

        Raises the same exceptions as the `enqueue()` function and `run_group()`.

        Args:
            using: The database alias. Defaults to the `DATABASE` setting.
        """
        handle = _enqueue_workflow(self, using)
        assert isinstance(handle, JobHandle)
        return handle

    async def aenqueue(self, *, using: str | None = None) -> JobHandle:
        """Async version of `enqueue()`."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(using=using)


def chain(*steps: Step | Iterable[Step], on_failure: str = "cancel", **unknown: Never) -> Chain:
    """Return a workflow whose steps run one after another.

    Each step starts when the previous one completes, and can read its result from `ctx.results`. `a.s() | b.s()` is the
    same as `chain(a.s(), b.s())`.

    Args:
        *steps: One or more signatures, groups, chords or chains, or a single iterable of them.
        on_failure: What happens to a step if the previous one fails. `"cancel"` cancels it, `"release"` lets it run,
            and `"hold"` keeps it blocked for an operator to decide.

    Raises:
        InvalidOption: There are no steps, or a step or `on_failure` is invalid.

    Examples:
        ```python
        chain(charge.s(order_id=42), send_receipt.s(order_id=42)).enqueue()
        ```
    """
    for option in unknown:
        if option in ("name", *_CALLBACKS, *_GROUP_OPTIONS):
            raise InvalidOption(f"{option}= is an option of run groups. Use group(chain(...), {option}=...).")
        raise InvalidOption(describe_unknown(option, ["on_failure"]))
    checked = read_steps("chain", steps)
    if not checked:
        raise InvalidOption("chain() requires at least one step, such as handler.s(...).")
    return Chain(checked, read_failure_policy(on_failure).label)


def group(
    *steps: Step | Iterable[Step], name: str | None = None, on_failure: str | None = None, **options: Any
) -> Group:
    """Return a workflow whose steps run in parallel in a run group.

    In a chain, the next step waits for the whole group. A chain or chord inside a group becomes a nested run group and
    counts as one member. If it has `on_failure="release"`, only its last step must complete.

    Args:
        *steps: Signatures, chains, chords or groups, or a single iterable of them. An empty group completes
            immediately.
        name: A name for the run group that is unique within the tenant. Generated by default.
        on_failure: What happens to the steps if the step before the group fails. Defaults to the policy of the
            enclosing chain.
        **options: `completion`, `on_completed`, `on_failed`, `on_ended`, `parent`, `fails_when_empty`, `tenant` and
            `created_by`. See `run_group()`.

    Raises:
        InvalidOption: A step or an option is invalid.

    Examples:
        ```python
        group(resize_image.s(image_id=pk) for pk in image_ids).enqueue()
        ```
    """
    if "using" in options:
        raise InvalidOption("group() and chord() do not accept using=. Pass it to enqueue() instead.")
    for option in options.keys() - {*_CALLBACKS, *_GROUP_OPTIONS}:
        raise InvalidOption(describe_unknown(option, ("name", "on_failure", *_CALLBACKS, *_GROUP_OPTIONS)))
    if options or name is not None:
        read_callbacks(**_pick_options(options, _CALLBACKS))
        read_group("group:" if name is None else name, **_pick_options(options, _GROUP_OPTIONS))
    policy = None if on_failure is None else read_failure_policy(on_failure).label
    return Group(read_steps("group", steps), name, policy, tuple(options.items()))


def chord(
    header: Group | Iterable[Step],
    body: Signature,
    *,
    name: str | None = None,
    on_failure: str = "cancel",
    **options: Any,
) -> Chord:
    """Return a workflow that runs a group, then a job that reads the group's results from `ctx.results`.

    Args:
        header: A `group()`, or an iterable of steps.
        body: The signature of the job to run when the group completes.
        name: A name for the header's run group that is unique within the tenant. Generated by default.
        on_failure: What happens to the body if the group fails, one of `"cancel"`, `"release"` and `"hold"`.
        **options: Other options of the header's run group, as for `group()`. `tenant` also applies to the body.

    Raises:
        InvalidOption: The header, the body or an option is invalid, or the header already sets the option.

    Examples:
        ```python
        @job("shop.add_up")
        def add_up(ctx):
            return sum(ctx.results)

        chord([count_sales.s(shop_id=pk) for pk in shop_ids], add_up.s()).enqueue()
        ```
    """
    if not isinstance(body, Signature):
        raise InvalidOption(f"The body of chord() must be a signature, such as handler.s(...), got {show_step(body)}.")
    reject_deduplication(body, "the body of chord()")
    if not isinstance(header, Group) and not _is_step_list(header):
        raise InvalidOption(f"The header of chord() must be a group() or a list of steps, got {show_step(header)}.")
    steps = header if isinstance(header, Group) else group(header)
    if name is not None:
        options["name"] = name
    if options:
        own = {option: value for option, value in (("name", steps.name), *steps.options) if value is not None}
        for option in sorted(own.keys() & options.keys()):
            raise InvalidOption(f"{option}= is set on both chord() and its group(). Remove one of them.")
        steps = group(steps.steps, on_failure=steps.on_failure, **own, **options)
    if (tenant := steps.tenant) and body.options.tenant is None:
        body = body.using_options(tenant=tenant)
    return Chord(steps, body, read_failure_policy(on_failure).label)


def join_steps(first: Step, then: Step) -> Chain:
    """Implement ``first | then``. If ``first`` is a chain, it is extended."""
    return chain(first, then, on_failure=first.on_failure if isinstance(first, Chain) else "cancel")


def _pick_options(options: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    return {name: options[name] for name in names if name in options}


def _is_step_list(value: object) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, Chainable | str | bytes | Mapping)


def read_steps(shape: str, values: Sequence[Any]) -> tuple[Step, ...]:
    """Validate the arguments of the function ``shape``, which are steps or a single iterable of them."""
    steps: list[Step] = []
    # In batches, so that neither too many steps nor an invalid one make us read the whole iterable.
    for batch in batched(values[0] if len(values) == 1 and _is_step_list(values[0]) else values, 1_000):
        steps += batch
        _check_size(1 + len(steps))
        for step in {id(each): each for each in batch}.values():
            if not isinstance(step, Signature | Chain | Group | Chord):
                raise InvalidOption(
                    f"Each step of {shape}() must be a signature, such as handler.s(...), or a chain, group or chord, "
                    f"got {show_step(step)}."
                )
            reject_deduplication(step, f"a step of {shape}()")
    return tuple(steps)


def _extends(part: Step, workflow: Chainable) -> TypeGuard[Chain]:
    return isinstance(workflow, Chain) and isinstance(part, Chain) and part.on_failure == workflow.on_failure


def _measure(workflow: Chainable, parts: Sequence[Step]) -> None:
    """Check and record a workflow's size and depth. Those of its parts are known, so a shared one is never expanded."""
    size = depth = 1
    for part in parts:
        is_merged = part._depth > 0 and _extends(part, workflow)
        size += part._size - is_merged
        depth = max(depth, part._depth + 1 - is_merged)
    _check_size(size)
    if depth > MAX_NESTING:
        raise InvalidOption(
            f"A workflow can be nested at most {MAX_NESTING:,} levels deep. Pass the steps to one chain() or group() "
            "as a list."
        )
    vars(workflow).update(_size=size, _depth=depth)


def _check_size(size: int) -> None:
    if size > MAX_STEPS:
        raise InvalidOption(
            f"A workflow can have at most {MAX_STEPS:,} jobs, chains, groups and chords. Use ctx.add() or open_group() "
            "to add jobs in batches."
        )
