"""A state machine that combines all features: enqueues, failures, time, operator actions, edits and deploys.

The machine doesn't predict what happens. It uses the public API and real handlers, and checks three rules:

1. Every accepted enqueue runs, is served by a job that runs with its arguments, or ends visibly and for a reason.
2. No limit or order is broken, and nothing crosses tenants.
3. After the last step, everything finishes and no key is left held.
"""

import sys
import warnings
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from itertools import count

from django.db import transaction
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, rule

import django_pgbroker as broker
from django_pgbroker import DuplicateJob, IdempotencyKeyReused, InvalidOption, JobState
from django_pgbroker.domain.stops import JobStopped, Stop, StopKind
from django_pgbroker.maintenance.limits import JobKeyPruner
from django_pgbroker.models import ArchivedJob, Job, JobKey
from django_pgbroker.operations.setup.installation import prepare_database
from django_pgbroker.runtime.db.savepoints import CALLS_WITH_SAVEPOINTS, is_late_call
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.runtime.payloads import load_arguments
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.leases import reclaim_jobs
from django_pgbroker.testing.maintenance import promote_due_jobs, run_maintenance
from django_pgbroker.testing.worker import InlineWorker
from django_pgbroker.worker.handlers.changed_code import NotStarted
from tests.fixtures.database import empty_broker_tables
from tests.stateful import feature_types as types
from tests.stateful.feature_types import QUEUES, RATE_SECONDS, Call
from tests.stateful.model import SECOND

ACTOR = {"actor": "ada"}
picks, flags = st.integers(0, 5), st.booleans()
outcomes = st.sampled_from(["succeed", "succeed", "fail", "time out", "snooze", "enqueue itself", "enqueue another"])
call_lists = st.lists(types.calls, min_size=1, max_size=3)

#: Each step's method, its weight and its arguments. With a rule for each, many histories would never start a job.
STEPS = {
    "enqueue": (3, call_lists),
    "repeat": (5, picks, types.options, st.none() | types.argument_pairs),
    "start": (5, st.integers(1, 3)),
    "finish": (3, picks, outcomes),
    "crash": (1,),
    "pass_time": (4, st.sampled_from([1, 3, 6, 15, 30, 100]), flags),
    "cancel": (2, picks, flags),
    "redrive": (1, picks),
    "edit": (1, picks, types.argument_pairs),
    "move": (1, picks, st.sampled_from(QUEUES)),
    "pause_or_resume": (1, st.sampled_from(QUEUES), types.mostly(False, True)),
    "hold_or_release": (1, types.numbers, types.mostly(False, True)),
    "deploy": (1, types.numbers, flags, flags),
    "use_transactions": (1, st.sampled_from([False, True, None])),
}
_STRATEGIES = {name: st.tuples(st.just(name), *arguments) for name, (_, *arguments) in STEPS.items()}
steps = st.sampled_from([name for name, (weight, *_) in STEPS.items() for _ in range(weight)]).flatmap(_STRATEGIES.get)


@dataclass
class Promise:
    """An accepted call, at a step and a time. A later call or an edit can take over its job."""

    call: Call
    step: int
    time: int
    is_superseded: bool = False


@dataclass
class Work:
    """What is known about one job."""

    number: int
    tenant: str
    arguments: tuple
    created: int
    not_before: int
    priority: int
    queue: str
    promises: list = field(default_factory=list)
    #: The step and the arguments of each start.
    starts: list = field(default_factory=list)
    #: Whether it has started since it was enqueued or redriven. Until then, a duplicate can replace it.
    has_started: bool = False
    #: The step at which an operator last cancelled it.
    cancelled: int | None = None
    has_enqueued_itself: bool = False
    #: Whether the job's options forbid another start until it is redriven.
    is_final: bool = False


class FeatureHistories(RuleBasedStateMachine):
    #: How often each situation occurred, to show that the histories reach them.
    seen = Counter()

    def __init__(self, database):
        super().__init__()
        empty_broker_tables()
        self.database, self.gateway = database, database.gateway
        self.kinds, self.jobs = [], {}
        self.work, self.running, self.requests, self.last_starts = {}, {}, {}, {}
        #: For each idempotency key, its job and the version of the call that took it.
        self.key_holders = {}
        self.paused, self.held = set(), set()
        self.now, self.steps, self.calls = 0, count(), []
        self.origin = datetime.now(UTC).replace(microsecond=0)
        self.act = self.savepoints = None
        self.pass_time(0, maintains=False)

    @initialize(kinds=types.kind_pairs, calls=call_lists)
    def install(self, kinds, calls):
        self.kinds = kinds
        self._deploy()
        self.enqueue(calls)

    @rule(step=steps)
    def take(self, step):
        name, *arguments = step
        if (self.running or name not in ("finish", "crash")) and (self.work or name not in ("cancel", "edit", "move")):
            getattr(self, name)(*arguments)

    # ------------------------------------------------------------------------------------------------ producers

    def use_transactions(self, savepoints):
        """Enqueue early in a transaction, or so late that there are no savepoints. ``None`` uses no transaction."""
        self.savepoints = savepoints

    def enqueue(self, calls, *, inherits_tenant=False):
        if self.savepoints is None:
            return self._enqueue(calls, inherits_tenant)
        with transaction.atomic():
            for _ in range(0 if self.savepoints else CALLS_WITH_SAVEPOINTS):
                is_late_call(CallerGateway())
            self._enqueue(calls, inherits_tenant)
            assert not transaction.get_rollback(), "a refusal spoiled the transaction"
        return None

    def _enqueue(self, calls, inherits_tenant):
        tags = [f"call:{next(self.steps)}" for _ in calls]
        try:
            with warnings.catch_warnings(record=True) as warned:
                warnings.simplefilter("always")
                signatures = [self._sign(*pair, inherits_tenant) for pair in zip(calls, tags, strict=True)]
                handles = broker.enqueue_many(signatures) if len(calls) > 1 else [signatures[0].enqueue()]
        except InvalidOption:
            assert any(call.expires and call.expires <= self._wait_of(call) for call in calls)
        except DuplicateJob:
            assert any(self.kinds[call.number].duplicates == "raise" for call in calls)
        except IdempotencyKeyReused:
            requests = dict(self.requests)
            is_repeat = all(self._is_consistent(call, requests) for call in calls)
            assert not is_repeat or any(map(self._has_only_an_older_hash, calls)), "a true repeat was refused"
        else:
            before = {job_id: (work.number, work.arguments) for job_id, work in self.work.items()}
            for call, handle, tag in zip(calls, handles, tags, strict=True):
                self._accept(call, handle, tag, before.get(handle.id), is_warned=bool(warned))
            self._check_options({handle.id for handle in handles})

    def repeat(self, pick, options, arguments):
        """Repeat a recent call with other options, and sometimes with another event."""
        if self.calls:
            call = self.calls[-1 - pick % min(len(self.calls), 3)]
            self.enqueue([replace(call, arguments=(call.arguments[0], (arguments or call.arguments)[1]), **options)])

    def _sign(self, call, tag, inherits_tenant):
        options = {name: getattr(call, name) for name in ("delay", "expires", "priority", "queue", "idempotency_key")}
        tenant = None if inherits_tenant else call.tenant
        return self.jobs[call.number].using(tenant=tenant, tags=[tag], **options).s(*call.arguments)

    def _wait_of(self, call):
        kind = self.kinds[call.number]
        return max(call.delay or 0, kind.wait if kind.duplicates == "debounce" else 0)

    @staticmethod
    def _is_consistent(call, requests):
        request = call.number, call.arguments
        return (
            call.idempotency_key is None or requests.setdefault((call.tenant, call.idempotency_key), request) == request
        )

    def _has_only_an_older_hash(self, call):
        """Return whether the arguments that took the call's key can't be upcast, because its job no longer has them."""
        job_id, version = self.key_holders.get((call.tenant, call.idempotency_key), (None, None))
        if job_id is None or version == self.kinds[call.number].version:
            return False
        exists = any(model.objects.filter(id=job_id).exists() for model in (Job, ArchivedJob))
        return not exists or self.work[job_id].arguments != call.arguments

    def _accept(self, call, handle, tag, stored, *, is_warned):
        kind = self.kinds[call.number]
        is_repeat = (call.tenant, call.idempotency_key) in self.requests
        self.calls.append(call)
        assert handle.is_duplicate == (handle.id in self.work)
        start = self.now + self._wait_of(call)
        new = Work(call.number, call.tenant, call.arguments, self.now, start, call.priority, call.queue)
        work = self.work.setdefault(handle.id, new)
        if is_repeat:
            assert handle.is_duplicate
            # After an edit or a merge, the arguments that the job had before this batch also count as a repeat.
            is_served = stored == (call.number, call.arguments)
            assert self._is_consistent(call, self.requests) or is_served, "another request passed for a repeat"
            return
        self._is_consistent(call, self.requests)
        if call.idempotency_key:
            self.key_holders[call.tenant, call.idempotency_key] = handle.id, kind.version
        assert (work.number, work.tenant) == (call.number, call.tenant)
        row = Job.objects.filter(id=handle.id).values("id").first()
        assert row is None or [each.id for each in broker.jobs_for(tag, tenant=call.tenant)] == [handle.id]
        if handle.is_duplicate:
            self.seen[f"duplicate of a {kind.duplicates} job"] += 1
            assert kind.duplicates not in (None, "raise")
            assert kind.key_of(call.tenant, call.arguments) == kind.key_of(work.tenant, work.arguments), (
                "different arguments were taken for a duplicate"
            )
            assert row or kind.period, "a finished job absorbed a call"
            assert not any(
                other > handle.id and self.work[other].number != work.number
                for other in (self._list_sequence(work) if row else ())
            ), "a call overtook an earlier one in its sequence"
            if kind.duplicates == "ignore" or work.has_started:
                assert row is None or (work.priority, work.queue) == (call.priority, call.queue) or is_warned
            else:
                self._replace(work, call)
        work.promises.append(Promise(call, next(self.steps), self.now))

    def _replace(self, work, call):
        kind = self.kinds[call.number]
        for promise in work.promises:
            promise.is_superseded = True
        work.arguments, work.not_before = call.arguments, self.now + self._wait_of(call)
        work.priority, work.queue = call.priority, call.queue
        if kind.duplicates == "debounce" and kind.max_wait and not call.delay:
            work.not_before = min(work.not_before, work.created + kind.max_wait)

    def _check_options(self, ids):
        for job_id, *found in Job.objects.filter(id__in=ids).values_list(
            "id", "tenant__name", "priority", "queue__name"
        ):
            work = self.work[job_id]
            assert found == [work.tenant, work.priority, work.queue]

    # ------------------------------------------------------------------------------------------------ workers

    def start(self, most):
        promote_due_jobs(self.gateway)
        for _ in range(most):
            if not (claims := self.worker.claim()):
                break
            [claim] = claims
            work = self.work[claim.id]
            if result := self._find_refusal(claim):
                self.worker.acknowledge(claims, [result])
                continue
            given = load_arguments(self.jobs[work.number], claim.arguments, claim.version, claim.tenant_name)
            arguments = given[self.kinds[work.number].parameter], given["event"]
            assert (claim.tenant_name, arguments) == (work.tenant, work.arguments)
            self._check_start(claim, work)
            work.is_final, work.has_started = self.kinds[work.number].runs_once, True
            work.starts.append((next(self.steps), arguments))
            self.running[claim.id] = self.worker, claim

    def _find_refusal(self, claim):
        """Return the result with which a worker releases an older-version job that needs other limit keys."""
        try:
            self.worker._executor._arguments.load(self.jobs[self.work[claim.id].number], claim)
        except NotStarted as refusal:
            return refusal.result

    def _check_start(self, claim, work):
        kind = self.kinds[work.number]
        others = [self.work[job_id] for job_id in self.running]
        assert self.now >= work.not_before, "a job started early"
        assert not work.is_final, "a job ran again although its options forbid it"
        assert Job.objects.get(id=claim.id).queue.name not in self.paused
        assert work.number not in self.held, "a job type that is on hold ran"
        if kind.concurrency:
            slots = [kind.slot_of(each.tenant, each.arguments) for each in others if each.number == work.number]
            assert kind.slot_of(work.tenant, work.arguments) not in slots, "a concurrency limit was broken"
        if kind.has_rate:
            bucket = work.number, work.arguments[0]
            assert self.now >= self.last_starts.get(bucket, -RATE_SECONDS) + RATE_SECONDS, "a rate limit was broken"
            self.last_starts[bucket] = self.now
        if sequence := self._list_sequence(work):
            assert (min(sequence), self.running.keys() & sequence) == (claim.id, set()), "a sequence is out of order"
        if kind.duplicates in ("ignore", "replace", "raise"):
            for twin in (each for each in others if self._is_twin(each, work)):
                # Such a job has released its key. Only the next job with that key waits for it.
                has_no_key = kind.duplicates != "replace" and (twin.cancelled or twin.has_enqueued_itself)
                assert has_no_key or work.has_enqueued_itself, "two jobs with one unique key ran at once"

    def _is_twin(self, one, other):
        keys = (self.kinds[each.number].key_of(each.tenant, each.arguments) for each in (one, other))
        return next(keys) == next(keys)

    def _list_sequence(self, work):
        """Return the IDs of the unfinished jobs in the sequence of a job."""
        if not self.kinds[work.number].has_sequence:
            return set()
        return {
            job_id
            for job_id in Job.objects.values_list("id", flat=True)
            if (other := self.work.get(job_id)) and self.kinds[other.number].has_sequence
            if (other.tenant, other.arguments[0]) == (work.tenant, work.arguments[0])
        }

    def finish(self, pick, outcome):
        job_id = sorted(self.running)[pick % len(self.running)]
        (worker, claim), work, faults = self.running[job_id], self.work[job_id], []

        def act():
            if outcome == "fail":
                raise ValueError("failed")
            if outcome == "time out":
                work.is_final |= not self.kinds[work.number].retry_on_timeout
                raise JobStopped(Stop(StopKind.TIMED_OUT, "timeout exceeded"))
            if outcome == "snooze":
                work.is_final = False
                raise broker.Snooze(3)
            if outcome != "succeed" and work.cancelled is None:
                number = work.number if outcome == "enqueue itself" else 1 - work.number
                known = len(self.work)
                work.has_enqueued_itself |= number == work.number
                try:
                    self.enqueue([Call(number, work.tenant, work.arguments, delay=2)], inherits_tenant=True)
                    if outcome == "enqueue itself" and self.kinds[number].duplicates != "raise":
                        assert len(self.work) > known or not self._is_latest(job_id), "a job absorbed its next run"
                except AssertionError as fault:
                    faults.append(fault)

        self.act = act
        worker.acknowledge([claim], worker.execute([claim]))
        del self.running[job_id]
        for fault in faults:
            raise fault

    def _handle(self):
        self.act()

    def _is_latest(self, job_id):
        """Return whether the last call resolved to this job."""
        return self.work[job_id].promises[-1].call is self.calls[-1]

    def crash(self):
        Job.objects.filter(id__in=self.running).update(lease_expires_at=self.origin - timedelta(days=1))
        with self.gateway.transaction():
            assert len(reclaim_jobs(self.gateway, 100)) == len(self.running)
        self.running.clear()

    def pass_time(self, seconds, maintains):
        self.now += seconds
        self.database.set_clock((int(self.origin.timestamp()) + self.now) * SECOND)
        if maintains:
            run_maintenance(self.gateway)
            self._prune_keys()

    def _prune_keys(self):
        with self.gateway.transaction():
            JobKeyPruner().tick(self.gateway, 1000)

    # ------------------------------------------------------------------------------------------------ operators

    def _pick(self, pick):
        """Return the ID of a job that is running or recent."""
        ids = [*self.running, *sorted(self.work, reverse=True)]
        return ids[pick % len(ids)]

    def cancel(self, pick, replaces):
        work = self.work[job_id := self._pick(pick)]
        with suppress(broker.JobFinished, broker.JobNotFound):
            broker.cancel_job(job_id, **ACTOR)
            work.cancelled = work.cancelled if job_id in self.running and work.cancelled else next(self.steps)
            self.seen["cancel of a running job"] += job_id in self.running
        if replaces:
            self.enqueue([Call(work.number, work.tenant, work.arguments)])

    def redrive(self, pick):
        failed = ArchivedJob.objects.exclude(state=JobState.COMPLETED).order_by("id").values_list("id", flat=True)
        if failed and broker.retry_jobs(job_id := failed[pick % len(failed)], **ACTOR).changed:
            self.seen["redrive"] += 1
            work = self.work[job_id]
            work.cancelled, work.not_before, work.is_final, work.has_started = None, 0, False, False

    def edit(self, pick, arguments):
        work = self.work[job_id := self._pick(pick)]
        given = dict(zip((self.kinds[work.number].parameter, "event"), arguments, strict=True))
        with suppress(broker.JobNotFound):
            if broker.edit_job(job_id, given, **ACTOR).changed:
                self.seen["edit"] += 1
                work.arguments = arguments
                for promise in work.promises:
                    promise.is_superseded = True

    def move(self, pick, queue):
        if broker.move_jobs(job_id := self._pick(pick), queue, **ACTOR).changed:
            self.work[job_id].queue = queue

    def pause_or_resume(self, queue, pauses):
        (broker.pause_queue if pauses else broker.resume_queue)(queue, **ACTOR)
        (self.paused.add if pauses else self.paused.discard)(queue)

    def hold_or_release(self, number, holds):
        name = self.kinds[number].names[0]
        if holds:
            broker.set_limit(name, concurrency=0, **ACTOR)
            self.held.add(number)
        elif number in self.held:
            broker.reset_limit(name, **ACTOR)
            self.held.remove(number)

    # ------------------------------------------------------------------------------------------------ deploys

    def deploy(self, number, renames, upcasts):
        """Running jobs stay with the old worker."""
        kind = self.kinds[number]
        self.kinds[number] = replace(
            kind, renames=min(kind.renames + renames, 2), version=max(kind.version, 1 + upcasts)
        )
        self.seen["deploy"] += self.kinds[number] != kind
        self._deploy()

    def _deploy(self):
        self.jobs = {kind.number: kind.register(self._handle) for kind in self.kinds}
        declare_names("default", QUEUES)
        prepare_database("default")
        self.worker = InlineWorker(self.gateway, [])

    # ------------------------------------------------------------------------------------------------ the end

    def teardown(self):
        try:
            if not sys.exception() and self.kinds:
                self._finish_everything()
                for job_id, work in self.work.items():
                    self._check_promises(job_id, work)
        finally:
            for kind in self.kinds:
                kind.forget()

    def _finish_everything(self):
        for queue in list(self.paused):
            self.pause_or_resume(queue, pauses=False)
        for number in list(self.held):
            self.hold_or_release(number, holds=False)
        idle = 0
        while Job.objects.exists():
            self.start(10)
            idle = 0 if self.running else idle + 1
            assert idle < 20, "a job is stuck"
            if idle:
                self.pass_time(RATE_SECONDS * idle, maintains=True)
            while self.running:
                self.finish(0, "succeed")
        self.pass_time(2 * 86_400, maintains=True)
        assert not JobKey.objects.exists()

    def _check_promises(self, job_id, work):
        kind = self.kinds[work.number]
        end = ArchivedJob.objects.filter(id=job_id).first()
        for promise in work.promises:
            call = promise.call
            if work.cancelled is not None:
                assert work.cancelled > promise.step, "a cancelled job absorbed a call"
            if promise.is_superseded:
                continue
            starts = [
                arguments for step, arguments in work.starts if step > promise.step or kind.duplicates != "debounce"
            ]
            if call.arguments in starts or (starts and kind.duplicates == "ignore" and kind.is_keyed_by_account):
                continue
            assert end is not None and end.reason, "a call was dropped"  # noqa: PT018
            self.seen[f"call of a job that is {JobState(end.state).label}"] += 1
            if end.state == JobState.EXPIRED:
                ended = (end.finished_at - self.origin).total_seconds()
                assert call.expires and promise.time + call.expires <= ended, "a call expired early"  # noqa: PT018
            else:
                assert work.cancelled is not None, "a call was dropped"
