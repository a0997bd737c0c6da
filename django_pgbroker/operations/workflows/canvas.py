"""``chain``, ``group`` and ``chord``: the usual shapes of a workflow, stored at once as jobs with dependencies."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from uuid import uuid4

from asgiref.sync import sync_to_async

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import describe_unknown
from django_pgbroker.domain.workflows.dependencies import Dependency, read_policy
from django_pgbroker.operations.databases import open_caller_gateway
from django_pgbroker.operations.handles import JobHandle
from django_pgbroker.operations.signatures import Chainable, Signature, show_step
from django_pgbroker.operations.workflows.run_group_handle import RunGroupHandle
from django_pgbroker.operations.workflows.run_groups import fill_group, read_callbacks, read_group

type Step = Signature | Chain | Group | Chord

#: What the next step waits for: a job, or all the jobs of a group.
type Tail = JobHandle | RunGroupHandle

#: What a group(...) takes of the arguments of run_group(...).
_CALLBACKS = ("on_completed", "on_failed", "on_ended")
_GROUP_OPTIONS = ("completion", "parent", "fails_when_empty", "tenant", "created_by")


@dataclass(frozen=True)
class Chain(Chainable):
    """Steps one after the other; made by ``chain``."""

    steps: tuple[Step, ...]
    on_failure: str = "cancel"

    def enqueue(self, *, using: str | None = None) -> Tail:
        """Store all jobs, or none.

        Args:
            using: alias of the database; by default ``PGBROKER["DATABASE"]``.

        Returns:
            The handle of the last step: of its job, or of the run group where it is a ``group``.

        Raises:
            PgbrokerError: as ``enqueue`` does.
        """
        return _store_all(self, using)

    async def aenqueue(self, *, using: str | None = None) -> Tail:
        """``enqueue`` for async code."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(using=using)


@dataclass(frozen=True)
class Group(Chainable):
    """Steps side by side; made by ``group``."""

    steps: tuple[Step, ...]
    name: str | None = None
    on_failure: str | None = None
    options: tuple[tuple[str, Any], ...] = ()

    def enqueue(self, *, using: str | None = None) -> RunGroupHandle:
        """Store all jobs in a sealed run group, or none.

        Args:
            using: alias of the database; by default the parent's, or ``PGBROKER["DATABASE"]``.

        Raises:
            PgbrokerError: as ``enqueue`` and ``run_group`` do.
        """
        parent = dict(self.options).get("parent")
        handle = _store_all(self, using or (parent.using if parent else None))
        assert isinstance(handle, RunGroupHandle)
        return handle

    async def aenqueue(self, *, using: str | None = None) -> RunGroupHandle:
        """``enqueue`` for async code."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(using=using)


@dataclass(frozen=True)
class Chord(Chainable):
    """A group, and one job that gets its results; made by ``chord``."""

    header: Group
    body: Signature
    on_failure: str = "cancel"

    def enqueue(self, *, using: str | None = None) -> JobHandle:
        """Store all jobs, or none.

        Args:
            using: alias of the database; by default ``PGBROKER["DATABASE"]``.

        Returns:
            The handle of the body.

        Raises:
            PgbrokerError: as ``enqueue`` and ``run_group`` do.
        """
        handle = _store_all(self, using)
        assert isinstance(handle, JobHandle)
        return handle

    async def aenqueue(self, *, using: str | None = None) -> JobHandle:
        """``enqueue`` for async code."""
        return await sync_to_async(self.enqueue, thread_sensitive=True)(using=using)


def chain(*steps: Step | Iterable[Step], on_failure: str = "cancel") -> Chain:
    """Steps that run one after the other: each begins when the one before is completed, and reads ``ctx.results``.

    ``a.s() | b.s()`` is the same.

    Args:
        steps: at least one: a signature (``handler.s(…)``), or a ``group``, ``chord`` or ``chain``; or one iterable
            of them.
        on_failure: what becomes of a step when the one before it ends otherwise: ``cancel``, ``release`` or ``hold``.

    Raises:
        InvalidOption: a step is none, or there is none; or there is no such policy.
    """
    checked = _read_steps("chain", steps)
    if not checked:
        raise InvalidOption("chain() needs at least one step, such as handler.s(...)")
    return Chain(checked, read_policy(on_failure).label)


def group(
    *steps: Step | Iterable[Step], name: str | None = None, on_failure: str | None = None, **options: Any
) -> Group:
    """Steps that run side by side, in a run group; what follows a group in a chain waits for all of it.

    A chain or chord within a group is a run group within it, and counts as one member. Of one with
    ``on_failure="release"``, where an earlier step may fail, its last job alone is the member.

    Args:
        steps: signatures (``handler.s(…)``), or a ``chain``, ``chord`` or ``group``; or one iterable of them. Without
            any it completes at once.
        name: of the run group, given once in a tenant; by default one that nobody else has.
        on_failure: what becomes of its jobs when the step before it ends otherwise; by default what the chain around
            it says.
        options: of ``run_group``: ``completion``, ``on_completed``, ``on_failed``, ``on_ended``, ``parent``,
            ``fails_when_empty``, ``tenant``, ``created_by``.

    Raises:
        InvalidOption: a step is none, or an option cannot be.
    """
    if "using" in options:
        raise InvalidOption("group() is stored where enqueue(using=...) says; leave using= out of group()")
    for word in options.keys() - {*_CALLBACKS, *_GROUP_OPTIONS}:
        raise InvalidOption(describe_unknown(word, ("name", "on_failure", *_CALLBACKS, *_GROUP_OPTIONS)))
    read_callbacks(**_choose(options, _CALLBACKS))
    read_group("group:" if name is None else name, **_choose(options, _GROUP_OPTIONS))
    policy = None if on_failure is None else read_policy(on_failure).label
    return Group(_read_steps("group", steps), name, policy, tuple(options.items()))


def chord(header: Group | Iterable[Step], body: Signature, *, on_failure: str = "cancel") -> Chord:
    """A group, and a job that begins when all of it is completed and finds its results in ``ctx.results``.

    Args:
        header: a ``group``, or its steps.
        body: a signature (``handler.s(…)``).
        on_failure: what becomes of the body when the group fails: ``cancel``, ``release`` or ``hold``.

    Raises:
        InvalidOption: the header or the body is none, or there is no such policy.
    """
    if not isinstance(body, Signature):
        raise InvalidOption(f"the body of chord() must be a signature, such as handler.s(...), not {show_step(body)}")
    if not isinstance(header, Group) and not _is_several(header):
        raise InvalidOption(f"the header of chord() must be a group(...) or a list of steps, not {show_step(header)}")
    steps = header if isinstance(header, Group) else group(*header)
    return Chord(steps, body, read_policy(on_failure).label)


def _pipe(first: Step, then: Step) -> Chain:
    """``first | then``; a chain goes on."""
    steps = first.steps if isinstance(first, Chain) else (first,)
    return chain(*steps, then, on_failure=first.on_failure if isinstance(first, Chain) else "cancel")


Chainable.make_chain = staticmethod(_pipe)


def _choose(options: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    return {name: options[name] for name in names if name in options}


def _is_several(given: object) -> bool:
    return isinstance(given, Iterable) and not isinstance(given, Chainable | str | bytes | Mapping)


def _read_steps(shape: str, given: Sequence[Any]) -> tuple[Step, ...]:
    steps = tuple(given[0]) if len(given) == 1 and _is_several(given[0]) else given
    for step in steps:
        if not isinstance(step, Signature | Chain | Group | Chord):
            raise InvalidOption(
                f"a step of {shape}() must be a signature, such as handler.s(...), or a chain, group or chord, not "
                f"{show_step(step)}"
            )
    return tuple(steps)


def _store_all(step: Step, using: str | None) -> Tail:
    alias = using or get_settings().database
    with open_caller_gateway(alias).all_or_nothing():
        return _Storing(alias).store(step)


@dataclass(frozen=True)
class _Storing:
    """Stores one workflow in the transaction that is open.

    Args:
        alias: of the database.
    """

    alias: str

    def store(self, step: Step, after: tuple[Dependency, ...] = (), within: RunGroupHandle | None = None) -> Tail:
        """Store one step.

        Args:
            step: with all that is in it.
            after: what its first jobs wait for.
            within: the group that it is a member of.
        """
        match step:
            case Chain():
                return self._store_chain(step.steps, step.on_failure, after, within)
            case Group():
                return self._store_group(step, after, within)
            case Chord():
                return self._store_chain((step.header, step.body), step.on_failure, after, within)
        return self._store_job(step, after, within)

    def _store_chain(
        self, steps: Sequence[Step], on_failure: str, after: tuple[Dependency, ...], within: RunGroupHandle | None
    ) -> Tail:
        *earlier, last = steps
        if within is None or on_failure == "release" or not earlier:
            for each in earlier:
                after = self._follow(each, self.store(each, after), on_failure, after)
            return self.store(last, after, within)
        spec = read_group(f"chain:{uuid4()}", parent=within)._replace(is_chain=True)
        with fill_group(spec, {}, self.alias, within) as handle:
            for each in steps:
                after = self._follow(each, self.store(each, after, handle), on_failure, after)
        return handle

    def _follow(self, step: Step, tail: Tail, on_failure: str, after: tuple[Dependency, ...]) -> tuple[Dependency, ...]:
        """What the next step waits for; an empty group is complete at once, so what is before it still counts."""
        is_empty = isinstance(step, Group) and not step.steps
        return (*(after if is_empty else ()), Dependency(tail, on_failure))

    def _store_group(self, step: Group, after: tuple[Dependency, ...], within: RunGroupHandle | None) -> RunGroupHandle:
        options = dict(step.options)
        if within is not None and options.setdefault("parent", within) != within:
            raise InvalidOption("a group(...) within a group(...) has that one for its parent: leave parent= out")
        if step.on_failure is not None:
            after = tuple(replace(each, on_failure=step.on_failure) for each in after)
        name = f"group:{uuid4()}" if step.name is None else step.name
        spec = read_group(name, **_choose(options, _GROUP_OPTIONS))
        callbacks = read_callbacks(**_choose(options, _CALLBACKS))
        with fill_group(spec, callbacks, self.alias, options.get("parent")) as handle:
            for each in step.steps:
                self.store(each, after, handle)
        return handle

    def _store_job(self, step: Signature, after: tuple[Dependency, ...], within: RunGroupHandle | None) -> JobHandle:
        if within is not None and step.options.group is not None:
            raise InvalidOption("a step of a group(...) is a member of its run group: leave group= out of its options")
        changes: dict[str, Any] = {"group": within} if within is not None else {}
        if after:
            changes["depends_on"] = (*_read_own(step.options.depends_on), *after)
        return replace(step.using_options(**changes), using=self.alias).enqueue()


def _read_own(depends_on: Any) -> tuple[Any, ...]:
    """What the signature itself waits for."""
    if depends_on is None:
        return ()
    return tuple(depends_on) if isinstance(depends_on, list | tuple | set | frozenset) else (depends_on,)
