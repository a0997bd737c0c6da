"""``chain()``, ``group()`` and ``chord()``, which build workflows and store them as jobs with dependencies."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from itertools import batched, groupby
from typing import Any, Never
from uuid import uuid4

from asgiref.sync import sync_to_async

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.job_spec import NewJob
from django_pgbroker.domain.options import describe_unknown
from django_pgbroker.domain.workflows.dependencies import NO_LINKS, Dependency, read_failure_policy
from django_pgbroker.operations.databases import alias_for_tenant, open_caller_gateway
from django_pgbroker.operations.enqueue.api import enqueue_jobs
from django_pgbroker.operations.enqueue.pipeline import committing_with_receivers
from django_pgbroker.operations.enqueue.prepare import prepare_job, resolve_options
from django_pgbroker.operations.enqueue.routing import choose_workflow_connection
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Chainable, Signature, reject_deduplication, show_step
from django_pgbroker.operations.workflows.advance_check import is_sure_to_be_accepted
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.operations.workflows.run_groups import fill_group, read_callbacks, read_group
from django_pgbroker.runtime.db.savepoints import is_late_call
from django_pgbroker.store.errors import wrapping_database_errors
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.tenancy import choose_tenant

type Step = Signature | Chain | Group | Chord

#: The job or run group that the next step depends on.
type Tail = JobHandle | RunGroupHandle

#: The jobs, chains, groups and chords of one workflow. A step counts each time that it appears.
MAX_STEPS = 1_000_000
#: A workflow is stored recursively, with up to three of Python's 1,000 frames for each level.
MAX_NESTING = 250

#: The arguments of ``run_group()`` that ``group()`` accepts.
_CALLBACKS = ("on_completed", "on_failed", "on_ended")
_GROUP_OPTIONS = ("completion", "parent", "fails_when_empty", "tenant", "created_by")


@dataclass(frozen=True)
class Chain(Chainable):
    """Steps that run one after another. Create one with `chain()`.

    Attributes:
        steps: The steps, in order.
        on_failure: What happens to a step if the previous one fails.
    """

    steps: tuple[Step, ...]
    on_failure: str = "cancel"

    def __post_init__(self) -> None:
        _measure(self, self.steps)

    def enqueue(self, *, using: str | None = None) -> Tail:
        """Enqueue all steps atomically and return the handle of the last one.

        Raises the same exceptions as the `enqueue()` function.

        Args:
            using: The database alias. Defaults to the `DATABASE` setting.

        Returns:
            A `RunGroupHandle` if the last step is a group, otherwise a `JobHandle`.
        """
        return _store_all(self, using)

    async def aenqueue(self, *, using: str | None = None) -> Tail:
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

    def enqueue(self, *, using: str | None = None) -> RunGroupHandle:
        """Enqueue all steps atomically in a sealed run group and return its handle.

        Raises the same exceptions as the `enqueue()` function and `run_group()`.

        Args:
            using: The database alias. Defaults to that of the parent group, then to the `DATABASE` setting.
        """
        parent = dict(self.options).get("parent")
        handle = _store_all(self, using or (parent.using if parent else None))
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
        handle = _store_all(self, using)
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
    checked = _read_steps("chain", steps)
    if not checked:
        raise InvalidOption("chain() requires at least one step, such as handler.s(...).")
    return Chain(checked, read_failure_policy(on_failure).label)


def group(
    *steps: Step | Iterable[Step], name: str | None = None, on_failure: str | None = None, **options: Any
) -> Group:
    """Return a workflow whose steps run in parallel in a run group.

    In a chain, the next step waits for the whole group. A chain or chord inside a group becomes a nested run group and
    counts as one member. If it has `on_failure="release"`, only its last job is a member.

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
    read_callbacks(**_pick_options(options, _CALLBACKS))
    read_group("group:" if name is None else name, **_pick_options(options, _GROUP_OPTIONS))
    policy = None if on_failure is None else read_failure_policy(on_failure).label
    return Group(_read_steps("group", steps), name, policy, tuple(options.items()))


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
    if (tenant := _tenant_of(steps)) and body.options.tenant is None:
        body = body.using_options(tenant=tenant)
    return Chord(steps, body, read_failure_policy(on_failure).label)


def join_steps(first: Step, then: Step) -> Chain:
    """Implement ``first | then``. If ``first`` is a chain, it is extended."""
    steps = first.steps if isinstance(first, Chain) else (first,)
    return chain(*steps, then, on_failure=first.on_failure if isinstance(first, Chain) else "cancel")


def _pick_options(options: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    return {name: options[name] for name in names if name in options}


def _is_step_list(value: object) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, Chainable | str | bytes | Mapping)


def _read_steps(shape: str, values: Sequence[Any]) -> tuple[Step, ...]:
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


def _measure(workflow: Chainable, parts: Sequence[Step]) -> None:
    """Check and record a workflow's size and depth. Those of its parts are known, so a shared one is never expanded."""
    size = 1 + sum(part._size for part in parts)
    depth = 1 + max((part._depth for part in parts), default=0)
    _check_size(size)
    if depth > MAX_NESTING:
        raise InvalidOption(
            f"A workflow can be nested at most {MAX_NESTING} levels deep. Pass the steps to one chain() or group() as "
            "a list."
        )
    vars(workflow).update(_size=size, _depth=depth)


def _check_size(size: int) -> None:
    if size > MAX_STEPS:
        raise InvalidOption(
            f"A workflow can have at most {MAX_STEPS:,} jobs, chains, groups and chords. Use open_group() to add jobs "
            "in batches."
        )


def _list_queues(step: Step, tenant: str | None) -> Iterator[str]:
    """Yield the queue of each job. ``tenant`` is that of the enclosing group."""
    if isinstance(step, Signature):
        tenant = step.options.tenant or getattr(step.options.group, "tenant", None) or tenant
        yield resolve_options(step.job_type, replace(step.options, tenant=tenant), get_settings()).queue
        return
    parts = (step.header, step.body) if isinstance(step, Chord) else step.steps
    if isinstance(step, Group):
        tenant = _tenant_of(step) or tenant
        parts += tuple(filter(None, _pick_options(dict(step.options), _CALLBACKS).values()))
    for part in parts:
        yield from _list_queues(part, tenant)


def _tenant_of(step: Step) -> str | None:
    options = dict(step.options) if isinstance(step, Group) else {}
    return options.get("tenant") or getattr(options.get("parent"), "tenant", None)


def _choose_database(step: Step) -> str:
    """Return the database of the workflow's first job."""
    settings = get_settings()
    queue = next(_list_queues(step, None), None) if settings.has_several_databases else settings.default_queue
    alias = settings.database_of(queue) if queue else alias_for_tenant(choose_tenant(_tenant_of(step)))
    return choose_workflow_connection(alias, "A workflow")


def _store_all(step: Step, using: str | None) -> Tail:
    alias = using or _choose_database(step)
    # Consecutive signatures are enqueued by one call, which is atomic by itself.
    is_one_call = isinstance(step, Chain) and all(isinstance(each, Signature) for each in step.steps)
    gateway = open_caller_gateway(alias)
    with committing_with_receivers(gateway) if is_one_call else _keep_together(gateway, step):
        return _WorkflowWriter(alias).store(step)


def _keep_together(gateway: CallerGateway, step: Step) -> AbstractContextManager[None]:
    """Late in a long transaction, use a savepoint only if a step could be refused after others are stored."""
    with wrapping_database_errors("enqueue a workflow"):
        if is_late_call(gateway):
            parts = list(_list_parts(step))
            groups = [each for each in parts if isinstance(each, Group)]
            signatures = [each for each in parts if isinstance(each, Signature)]
            names = [each.name for each in groups if each.name is not None]
            has_owner = any(_tenant_of(each) for each in groups)
            if not has_owner and is_sure_to_be_accepted(gateway, signatures, names):
                return gateway.without_savepoints()
    return gateway.in_one_savepoint()


def _list_parts(step: Step) -> Iterator[Step]:
    """Yield a step, its callbacks and all steps inside it."""
    yield step
    if isinstance(step, Group):
        yield from filter(None, _pick_options(dict(step.options), _CALLBACKS).values())
    if not isinstance(step, Signature):
        for part in (step.header, step.body) if isinstance(step, Chord) else step.steps:
            yield from _list_parts(part)


@dataclass(frozen=True)
class _WorkflowWriter:
    """Stores one workflow in the open transaction.

    ``tenant`` is the default for steps that are part of a group without being members of it.
    """

    alias: str
    tenant: str | None = None

    def store(self, step: Step, after: tuple[Dependency, ...] = (), within: RunGroupHandle | None = None) -> Tail:
        """Store a step recursively. Its first jobs depend on ``after``, and it becomes a member of ``within``."""
        match step:
            case Chain():
                return self._store_chain(step.steps, step.on_failure, after, within)
            case Group():
                return self._store_group(step, after, within)
            case Chord():
                return self._store_chain((step.header, step.body), step.on_failure, after, within)
        return enqueue_jobs([self._prepare(step, after, within)])[0]

    def _store_chain(
        self, steps: Sequence[Step], on_failure: str, after: tuple[Dependency, ...], within: RunGroupHandle | None
    ) -> Tail:
        *earlier, last = steps
        if within is None:
            return self._store_in_order(steps, on_failure, after, None)[0]
        if on_failure == "release" or not earlier:
            if earlier:
                _, after = replace(self, tenant=within.tenant)._store_in_order(earlier, on_failure, after, None)
            return self.store(last, after, within)
        spec = read_group(f"chain:{uuid4()}", parent=within)._replace(is_chain=True)
        with fill_group(spec, {}, self.alias, within) as handle:
            self._store_in_order(steps, on_failure, after, handle)
        return handle

    def _store_in_order(
        self, steps: Sequence[Step], on_failure: str, after: tuple[Dependency, ...], within: RunGroupHandle | None
    ) -> tuple[Tail, tuple[Dependency, ...]]:
        """Store steps that run one after another. Return the last handle and the dependencies of a further step."""
        tail: Tail
        for part in _join_signatures(steps):
            if isinstance(part, list):
                jobs = [self._prepare(part[0], after, within)]
                for step in part[1:]:
                    job = self._prepare(step, (), within)
                    jobs.append(job._replace(links=job.links or NO_LINKS, follows=read_failure_policy(on_failure)))
                tail = enqueue_jobs(jobs, is_project_call=True)[-1]
            else:
                tail = self.store(part, after, within)
            # An empty group completes immediately, so the next step must also wait for the step before it.
            is_empty = isinstance(part, Group) and not part.steps
            after = (*(after if is_empty else ()), Dependency(tail, on_failure))
        return tail, after

    def _store_group(self, step: Group, after: tuple[Dependency, ...], within: RunGroupHandle | None) -> RunGroupHandle:
        options = dict(step.options)
        if within is not None and options.setdefault("parent", within) != within:
            raise InvalidOption(
                "A nested group() cannot set parent= because the enclosing group() is its parent. Remove parent=."
            )
        if within is None and _tenant_of(step) is None:
            options["tenant"] = self.tenant
        if step.on_failure is not None:
            after = tuple(replace(each, on_failure=step.on_failure) for each in after)
        name = f"group:{uuid4()}" if step.name is None else step.name
        spec = read_group(name, **_pick_options(options, _GROUP_OPTIONS))
        callbacks = read_callbacks(**_pick_options(options, _CALLBACKS))
        with fill_group(spec, callbacks, self.alias, options.get("parent")) as handle:
            for part in _join_signatures(step.steps):
                if isinstance(part, list):
                    enqueue_jobs([self._prepare(each, after, handle) for each in part])
                else:
                    self.store(part, after, handle)
        return handle

    def _prepare(self, step: Signature, after: tuple[Dependency, ...], within: RunGroupHandle | None) -> NewJob:
        if within is not None and step.options.group is not None:
            raise InvalidOption(
                "A step of group() cannot set group= because it already belongs to that run group. Remove group=."
            )
        changes: dict[str, Any] = {"group": within} if within is not None else {}
        if within is None and step.options.group is None and step.options.tenant is None:
            changes["tenant"] = self.tenant
        if after:
            changes["depends_on"] = (*_read_depends_on(step.options.depends_on), *after)
        return prepare_job(step.job_type, step.arguments, replace(step.options, **changes), self.alias)


def _join_signatures(steps: Iterable[Step]) -> Iterator[list[Signature] | Step]:
    """Yield the steps, with consecutive signatures as one list so that they are enqueued together."""
    for is_signature, run in groupby(steps, lambda step: isinstance(step, Signature)):
        if is_signature:
            yield [step for step in run if isinstance(step, Signature)]
        else:
            yield from run


def _read_depends_on(depends_on: Any) -> tuple[Any, ...]:
    """Return a signature's own ``depends_on`` as a tuple."""
    if depends_on is None:
        return ()
    return tuple(depends_on) if isinstance(depends_on, list | tuple | set | frozenset) else (depends_on,)
