"""Send the jobs of waiting tasks to another broker, and cancel each one that it has confirmed."""

import json
from bisect import bisect
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC
from importlib import import_module
from typing import Any

from django.db import transaction
from django.db.models import Count, Exists, F, Max, Min, OuterRef, Q, QuerySet, Subquery, TextField
from django.db.models.functions import Cast
from django.db.models.lookups import LessThan
from psycopg.errors import InsufficientPrivilege

from django_pgbroker.conf import get_settings
from django_pgbroker.contrib.celery import beat, brokers
from django_pgbroker.contrib.celery.job_types import find_job_type
from django_pgbroker.contrib.celery.messages import TaskMessage
from django_pgbroker.contrib.celery.moving.inbound import prepare_moved_task
from django_pgbroker.contrib.celery.moving.move import BATCH, BATCH_BYTES, Left, Move, connect, reporting_errors
from django_pgbroker.contrib.celery.moving.rabbitmq_target import RabbitTarget
from django_pgbroker.contrib.celery.moving.target import Outgoing, QueueBusy, Target
from django_pgbroker.contrib.celery.queues import find_job_queue, load_default_name
from django_pgbroker.contrib.celery.retries import read_attempt
from django_pgbroker.contrib.celery.revocations import cancel_for_celery, is_revoked
from django_pgbroker.domain.batches import SMALL_BYTES
from django_pgbroker.domain.destinations import Destination
from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import ActionRefused
from django_pgbroker.domain.failures.no_retry import refuse_repeat
from django_pgbroker.domain.formatting import counted
from django_pgbroker.domain.internal_headers import CELERY_HEADER
from django_pgbroker.domain.names import DEFAULT_TENANT, FORWARD_PREFIX, OUTBOX_PREFIX
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.states import JobState, ParkedReason
from django_pgbroker.maintenance.reclaim import Reclaimer
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.models import DeadLetter, Installation, Job, JobPayload, JobStep, JobType, Queue
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.sizes import EstimatedSize
from django_pgbroker.operations.actions.jobs import cancel_jobs
from django_pgbroker.operations.enqueue.pipeline import run_pipeline
from django_pgbroker.runtime.payloads import read_payload
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.store.move_receipts import make_digest
from django_pgbroker.store.progress import CURSOR

# A join would lock the other rows too.
_QUEUE = Queue.objects.filter(pk=OuterRef("queue_id"))
_JOB_TYPE = JobType.objects.filter(pk=OuterRef("job_type_id"))
_PAYLOAD = JobPayload.objects.filter(job_id=OuterRef("pk"))
_IS_TASK = Q(Exists(_PAYLOAD.filter(headers__has_key=CELERY_HEADER)))
_IS_WAITING = Q(state__in=(JobState.PENDING, JobState.SCHEDULED, JobState.PARKED))
_IS_PAUSED = Q(Exists(_QUEUE.filter(paused_at__isnull=False)))
_IS_QUARANTINED = Q(Exists(_JOB_TYPE.filter(quarantined_at__isnull=False))) | Q(
    state=JobState.PARKED, parked_reason=ParkedReason.QUARANTINE
)

_ARGUMENTS = Cast("arguments", TextField())

_HOOK_SECONDS = 60
_LISTED_IDS = 10_000


#: By database and Celery's queue, the IDs of the jobs that wait for room in that queue.
type _Postponed = defaultdict[tuple[str, str], list[int]]


def move_out(move: Move, broker: Destination) -> None:
    """Move the tasks that are waiting now. Workers may keep running, because they skip the jobs that this locks."""
    aliases = get_settings().databases
    postponed: _Postponed = defaultdict(list)
    with reporting_errors(broker), connect(broker) as connection:
        target = _open_target(move, broker, connection)
        _finish_earlier_moves(move, target)
        for alias in aliases:
            _reclaim(move, alias)
        found = {alias: _find_movable(move, alias).aggregate(n=Count("pk"), last=Max("pk")) for alias in aliases}
        move.total = move.moved + sum(each["n"] for each in found.values())
        for alias in aliases:
            _move_jobs(move, target, _find_movable(move, alias), found[alias]["last"] or 0, postponed)
        _move_postponed(move, target, postponed)
        target.finish()
    for alias in aliases:
        busy = {queue: len(ids) for (database, queue), ids in postponed.items() if database == alias}
        move.left += _list_left(move, alias, busy)
    # Those counts are separate statements, and can all miss a job that changes its state in between.
    remaining = (Job.objects.using(alias).filter(_IS_TASK, _in_queues(move)).exists() for alias in aliases)
    if not any(each.is_unfinished for each in move.list_left()) and any(remaining):
        move.left.append(Left("Tasks that workers are handling. Stop them, and run this command again."))


def _open_target(move: Move, broker: Destination, connection: Any) -> Target:
    salt = Installation.objects.using(get_settings().database).values_list("key_salt", flat=True).first()
    receipts = f"pgbroker-move.{make_digest(str(salt).encode())}"  # Other projects can share the broker.
    if broker.kind == "rabbitmq":
        return RabbitTarget(move, broker, connection, receipts)
    # Its library may not be installed.
    target: Target = import_module(f"{__package__}.redis_target").RedisTarget(broker, connection, receipts)
    return target


def _make_receipt(job: Job) -> str:
    """A later attempt has another message, and a database that was restored from a backup uses IDs again."""
    return f"{job.pk} {job.attempt} {job.created_at.timestamp()}"


def _finish_earlier_moves(move: Move, target: Target) -> None:
    """Cancel the jobs whose tasks the broker has already stored. This waits for a move that is still sending them."""
    if not (receipts := target.list_receipts()):
        return
    ids = [int(each.partition(" ")[0]) for each in receipts]
    for alias in get_settings().databases:
        with transaction.atomic(alias):
            jobs = Job.objects.using(alias).filter(_IS_WAITING, pk__in=ids).select_for_update(no_key=True)
            moved = [job.pk for job in jobs.order_by("pk") if _make_receipt(job) in receipts]
            _cancel_moved(target, moved, alias)
        move.advance(len(moved))
    target.forget(receipts)


def _cancel_moved(target: Target, job_ids: list[int], alias: str) -> None:
    if job_ids:
        cancel_for_celery(job_ids, f"moved to {target.broker.product}", alias)


def _reclaim(move: Move, alias: str) -> None:
    """Recover the jobs of killed workers, because there may be no worker left to do it."""
    if Job.objects.using(alias).filter(state=JobState.RUNNING, lease_expires_at__lt=Clock()).exists():
        with suppress(InsufficientPrivilege):  # The jobs are then listed as running.
            MaintenanceRunner(alias, [Reclaimer], move.stop, label="move").run_once()
        flush_signals(_HOOK_SECONDS)  # A hook can send a saved retry or an errback.


def _in_queues(move: Move) -> Q:
    names = [find_job_queue(name) for name in move.queues]
    return Q(Exists(_QUEUE.filter(name__in=names))) if names else Q(pk__isnull=False)


def _find_movable(move: Move, alias: str) -> QuerySet[Job]:
    jobs: QuerySet[Job] = Job.objects.using(alias).filter(_IS_TASK, _IS_WAITING, _in_queues(move))
    return jobs.exclude(_IS_PAUSED | _IS_QUARANTINED)


def _move_jobs(move: Move, target: Target, jobs: QuerySet[Job], last_id: int, postponed: _Postponed) -> None:
    """List many IDs at once, because without statistics, each such query sorts all remaining jobs."""
    listing, after = jobs.filter(pk__lte=last_id).order_by("pk").values_list("pk", flat=True), 0
    while ids := list(listing.filter(pk__gt=after)[:_LISTED_IDS]):
        while batch := ids[(start := bisect(ids, after)) : start + BATCH]:
            if move.stop.is_set():
                return
            after = _move_batch(move, target, jobs.filter(pk__in=batch), postponed) or batch[-1]


def _move_postponed(move: Move, target: Target, postponed: _Postponed) -> None:
    """Move tasks at the pace of their workers. They come last, so that they don't hold up other queues."""
    while postponed and not move.stop.is_set() and (ready := target.wait_for_room({name for _, name in postponed})):
        for alias, queue in [each for each in postponed if each[1] in ready]:
            ids = postponed.pop((alias, queue))
            batch = ids[:BATCH]
            after = _move_batch(move, target, _find_movable(move, alias).filter(pk__in=batch), postponed) or batch[-1]
            if rest := ids[bisect(ids, after) :]:
                postponed[alias, queue] += rest


def _move_batch(move: Move, target: Target, jobs: QuerySet[Job], postponed: _Postponed) -> int:
    """Return the ID of the last job that fitted into the batch, or 0 if there was none."""
    alias, broker = jobs.db, target.broker
    with transaction.atomic(alias):
        locking = jobs.select_for_update(skip_locked=True, no_key=True)
        ids = list(locking.order_by("pk").values_list("pk", flat=True))
        batch: list[Outgoing] = []
        revoked, size, last_id = [], 0, 0
        for job in _read_jobs(alias, ids):
            if size >= BATCH_BYTES:
                break
            last_id, stored = job.pk, job.stored or _read_arguments(alias, job.pk)
            try:
                task = _read_task(job, stored)
                message = target.prepare(job.pk, task)
            except Exception as error:
                move.refuse(job.queue_name, f"Job {job.pk}", broker.redact(str(error)))
                continue
            if is_revoked(task, _as_claim(job)):
                revoked.append(job.pk)
            else:
                batch.append(Outgoing(job.pk, _make_receipt(job), task, message))
                size += len(task.body)
        confirmed, busy, failure = _send(move, target, batch)
        for each in busy:
            postponed[alias, each.task.queue].append(each.job_id)
        _cancel_moved(target, [each.job_id for each in confirmed], alias)
        for task in (dropped := target.take_dropped()):
            load_default_name()
            run_pipeline([prepare_moved_task(task)])
        if revoked:  # The other broker's workers would run them.
            cancel_jobs(revoked, actor="celery", reason="revoked", using=alias)
    move.advance(len(confirmed) - len(dropped))
    if failure:  # The next move needs the receipt of a task whose reply was lost.
        raise failure
    target.forget([each.receipt for each in confirmed])
    return last_id


def _send(move: Move, target: Target, batch: list[Outgoing]) -> tuple[list[Outgoing], list[Outgoing], Exception | None]:
    """Return the confirmed tasks, whose jobs must be cancelled even if there is an error, and those of busy queues."""
    confirmed: list[Outgoing] = []
    busy: list[Outgoing] = []
    for outgoing in batch:
        try:
            target.send(outgoing)
        except QueueBusy:
            busy.append(outgoing)
        except Discard as error:
            move.refuse(outgoing.task.queue, f"Job {outgoing.job_id}", error)
        except Exception as error:
            return confirmed, busy, error
        else:
            confirmed.append(outgoing)
    return confirmed, busy, None


def _read_jobs(alias: str, ids: list[int]) -> list[Any]:
    """A second statement sees the retry of an attempt that ended while the first was locking its job."""
    cursor = JobStep.objects.filter(job_id=OuterRef("pk"), name=CURSOR)
    jobs = (
        Job.objects.using(alias)
        .filter(pk__in=ids)
        .annotate(
            stored=Subquery(_PAYLOAD.filter(LessThan(EstimatedSize("arguments"), SMALL_BYTES)).values(text=_ARGUMENTS)),
            retry=Subquery(cursor.values("result")),
            queue_name=F("queue__name"),
            tenant_name=F("tenant__name"),
            now=Clock(),
        )
    )
    return list(jobs.order_by("pk"))


def _read_arguments(alias: str, job_id: int) -> str:
    return str(JobPayload.objects.using(alias).values_list(_ARGUMENTS, flat=True).get(pk=job_id))


def _as_claim(job: Any) -> ClaimedJob:
    """Describe the job as its next worker would receive it, so that the same rules apply."""
    fields: dict[str, Any] = {name: getattr(job, name, None) for name in ClaimedJob._fields}
    return ClaimedJob(**fields)._replace(attempt=job.attempt + 1, first_run=[0.0, 0.0])


def _read_task(job: Any, stored: str) -> TaskMessage:
    """Return the message of the job's next attempt."""
    claim = _as_claim(job)
    message = read_attempt(claim, json.loads(read_payload(stored)), lambda: job.retry)
    if refuse_repeat(claim, find_job_type(message.task_name)):
        raise ActionRefused(
            "It may have started before its worker was lost, and has no acks_late. Cancel it with `manage.py "
            f"pgbroker_jobs cancel {job.pk}`. To run it again, then redrive it."
        )
    headers = dict(message.headers)
    # An operator can have postponed the job, or made it due.
    if job.available_at > job.now and message.eta != job.available_at:
        headers["eta"] = job.available_at.astimezone(UTC).isoformat()
    elif message.eta and job.available_at <= job.now < message.eta:
        headers["eta"] = None
    if job.tenant_name != DEFAULT_TENANT:
        headers[brokers.TENANT_HEADER] = job.tenant_name
    return message._replace(headers=headers)


def _list_left(move: Move, alias: str, busy: dict[str, int]) -> Iterator[Left]:
    place = f" in database {alias!r}" if get_settings().has_several_databases else ""
    jobs = Job.objects.using(alias).order_by()
    tasks = jobs.filter(_IS_TASK, _in_queues(move))
    running = tasks.filter(state=JobState.RUNNING).aggregate(n=Count("pk"), first=Min("pk"))
    if running["n"]:
        yield Left(
            f"{counted(running['n'], 'running task')}{place}, such as job {running['first']}. Stop the workers of "
            "pgbroker://, and run this command again. If one was killed, first wait "
            f"{get_settings().lease_seconds:g} seconds for its leases to expire."
        )
    waiting = tasks.exclude(state=JobState.RUNNING)
    for name, count in sorted(waiting.filter(_IS_PAUSED).values_list("queue__name").annotate(Count("pk"))):
        yield Left(
            f"{counted(count, 'task')} in the paused queue {name!r}{place}. Run `manage.py "
            f"pgbroker_queues resume {name}`, and then this command."
        )
    if count := waiting.exclude(_IS_PAUSED).filter(_IS_QUARANTINED).count():
        yield Left(f"{counted(count, 'quarantined task')}{place}. See `manage.py pgbroker_doctor` for the next step.")
    for name, count in sorted(busy.items()):
        yield Left(
            f"{counted(count, 'task')}{place} for queue {name!r}, whose workers on RabbitMQ are busy. While a queue "
            "has workers, it only gets a task when it is empty, because a length limit could drop tasks unnoticed. "
            "Run this command again. If `rabbitmqctl list_policies` shows no such limit, you can stop those workers "
            "to move all tasks at once."
        )
    listed = move.refused.total() + sum(busy.values())
    if (count := waiting.exclude(_IS_PAUSED | _IS_QUARANTINED).count() - listed) > 0:
        yield Left(f"{counted(count, 'waiting task')}{place}. Run this command again when nothing sends tasks here.")
    if count := DeadLetter.objects.using(alias).filter(headers__has_key=CELERY_HEADER).count():
        yield Left(
            f"{counted(count, 'dead letter')}{place}. To move a dead letter, use `manage.py pgbroker_redrive`, and "
            "then this command.",
            is_unfinished=False,
        )
    if move.queues and (count := jobs.filter(_IS_TASK).exclude(_in_queues(move)).count()):
        yield Left(f"{counted(count, 'task')} in other queues{place}.", is_unfinished=False)
    relays = [OUTBOX_PREFIX + name for name, destination in get_settings().outbox.items() if destination.celery]
    is_in_transit = Q(job_type__name__startswith=FORWARD_PREFIX) | Q(job_type__name__in=[*relays, beat.JOB_TYPE])
    if count := jobs.exclude(_IS_TASK).filter(is_in_transit).count():
        yield Left(
            f"{counted(count, 'job')}{place} that may still send a task or pass it on. Let a worker of pgbroker:// "
            "run, and then run this command again."
        )
    if count := jobs.exclude(_IS_TASK | is_in_transit).count():
        yield Left(f"Jobs that aren't Celery tasks{place}: {count:,}. They need pgbroker_worker.", is_unfinished=False)
