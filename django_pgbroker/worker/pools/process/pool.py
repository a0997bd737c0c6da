"""Run handlers in child processes. If a child crashes, only its running job loses an attempt."""

import selectors
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress

from django_pgbroker import telemetry
from django_pgbroker.domain.attempt_results import decide_after_child_death, interrupt, release
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.failures.no_retry import forbid_retry
from django_pgbroker.domain.failures.timeout_limit import limit_timeouts
from django_pgbroker.domain.job_logs import LogLine
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState
from django_pgbroker.domain.stops import Stop
from django_pgbroker.registry import choose_retry_policy, choose_timeout_limit
from django_pgbroker.runtime.declarations import deaths_before_quarantine
from django_pgbroker.runtime.tracing import find_tracer
from django_pgbroker.worker.handlers.events import log_outcome
from django_pgbroker.worker.handlers.link import Directory, HandlerHeartbeats, JobLink
from django_pgbroker.worker.handlers.log_capture import AddLine
from django_pgbroker.worker.handlers.logins import REST_SECONDS
from django_pgbroker.worker.pools.base import Running, pop_all
from django_pgbroker.worker.pools.process.protocol import (
    TO_OTHERS,
    TO_QUEUE,
    ChildConfig,
    Frame,
    unpack_completed,
    unpack_object,
)
from django_pgbroker.worker.pools.process.spawner import ChildProcess, ProcessSpawner
from django_pgbroker.worker.pools.process.stacks import read_stacks

#: How often the children are checked.
_CHECK_SECONDS = 0.25

#: A child is sent up to this much handler time and this many jobs in advance, so that it stays busy.
_WORK_SECONDS = 0.02
_MAX_HELD = 64
_MIN_SECONDS = 0.0001

#: Results are read at this interval while every child holds this many jobs.
_COLLECT_SECONDS = 0.003
_MANY_HELD = 16

#: The weight of the newest job in the mean handler time.
_SMOOTHING = 0.1

#: How long the worker waits for its first child before it claims jobs.
_START_SECONDS = 10.0


class ProcessPool:
    """A ``Pool`` of child processes. One thread in the worker talks to all of them, and calls ``deliver``.

    A claim is released if ``may_begin`` rejects it. ``now`` returns the database's epoch time, if known.
    """

    kind = ExecutorKind.PROCESS
    hung_count = 0

    def __init__(
        self,
        capacity: int,
        config: ChildConfig,
        directory: Directory,
        heartbeats: HandlerHeartbeats,
        *,
        link: JobLink,
        may_begin: Callable[[ClaimedJob], bool],
        now: Callable[[], float | None],
        deliver: Callable[[AttemptResult], None],
        add_log_line: AddLine = lambda _claim, _line: None,
        list_muted: Callable[[], frozenset[int]] = frozenset,
        on_missing: Callable[[Mapping[int, str]], None] = lambda _missing: None,
        on_refusal: Callable[[], None] = lambda: None,
    ) -> None:
        self.capacity = capacity
        self._directory = directory
        self._heartbeats = heartbeats
        self._link = link
        self._find_stop = link.find_stop
        self._may_begin = may_begin
        self._now = now
        self._deliver = deliver
        self._add_log_line = add_log_line
        self._list_muted = list_muted
        self._on_refusal = on_refusal
        self._backlog: deque[ClaimedJob] = deque()
        self._spawner = ProcessSpawner(capacity, config, self._register, on_missing)
        self._children = self._spawner.children
        self._selector = selectors.DefaultSelector()
        self._wakeup_writer, self._wakeup_reader = socket.socketpair()
        self._is_woken = False
        self._should_recall = False
        self._is_closed = False
        self._handler_seconds = _WORK_SECONDS
        self._heartbeat_at: dict[int, float] = {}
        self._thread = threading.Thread(target=self._run, name="pgbroker-children", daemon=True)

    # -------------------------------------------------------------------------------------------- the Pool interface

    def start(self) -> None:
        """Start the children, and wait until the first is ready or has failed."""
        for end in (self._wakeup_writer, self._wakeup_reader):
            end.setblocking(False)
        self._selector.register(self._wakeup_reader, selectors.EVENT_READ, None)
        self._thread.start()
        self._spawner.first_start_finished.wait(_START_SECONDS)

    def resize(self, capacity: int) -> None:
        self.capacity = self._spawner.capacity = capacity
        self._wake()

    def give(self, claims: Sequence[ClaimedJob]) -> None:
        self._backlog.extend(claims)
        self._wake()

    def take_backlog(self) -> list[ClaimedJob]:
        """Empty the backlog. Claims that wait inside a child are recalled, and delivered as released later."""
        claims = pop_all(self._backlog)
        if any(child.has_waiting for child in list(self._children)):
            self._should_recall = True
            self._wake()
        return claims

    @property
    def backlog_size(self) -> int:
        return len(self._backlog) + sum(max(len(child.held) - 1, 0) for child in list(self._children))

    @property
    def has_paused_child(self) -> bool:
        return any(child.page.is_paused for child in list(self._children))

    def running(self) -> list[Running]:
        found = [child.running for child in list(self._children)]
        return [Running(each[0], each[1].begun_at) for each in found if each]

    def running_ids(self) -> set[int]:
        return {running.claim.id for running in self.running()}

    def lingering_tokens(self) -> set[int]:
        return {child.killed_for for child in list(self._children) if child.killed_for is not None}

    def read_stacks(self, lease_tokens: Collection[int]) -> dict[int, str]:
        readers = {token: child.stack_reader for token in lease_tokens if (child := self._find_runner(token))}
        # By now a child may be running the next job.
        return {token: stack for token, stack in read_stacks(readers).items() if self._find_runner(token)}

    def interrupt(self, lease_token: int, stop: Stop, *, is_last_call: bool) -> None:
        """Raise ``JobStopped`` in the handler with a signal, on both calls."""
        if child := self._find_runner(lease_token):
            child.interrupt(lease_token, stop)

    def abandon(self, lease_token: int) -> bool:
        """Kill the child. A new one replaces it."""
        if (child := self._find_runner(lease_token)) is None or child.held.pop(lease_token, None) is None:
            return False
        current_job = child.page.current_job
        if current_job and current_job.token == lease_token:
            child.killed_for = lease_token
            child.kill()
        return True

    def _find_runner(self, token: int) -> ChildProcess | None:
        for child in list(self._children):
            current_job = child.page.current_job
            if current_job and current_job.token == token and token in child.held:
                return child
        return None

    def close(self, timeout_seconds: float) -> None:
        """Disconnect the children. Follow with ``wait_for_exits()``."""
        self._is_closed = True
        self._wake()
        if self._thread.is_alive():
            self._thread.join(timeout_seconds + _CHECK_SECONDS)

    def wait_for_exits(self, is_aborted: Callable[[], bool]) -> None:
        """Give the children's exit hooks their time, or only a moment once ``is_aborted``."""
        if self._thread.is_alive():
            self._thread.join(_START_SECONDS)
        self._spawner.wait_for_exits(is_aborted)

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            with suppress(OSError):
                self._wakeup_writer.send(b"!")

    # -------------------------------------------------------------------------------------------- the thread

    def _run(self) -> None:
        check_at = 0.0
        while not self._is_closed:
            try:
                if (now := time.monotonic()) >= check_at:
                    self._supervise(now)
                    check_at = now + _CHECK_SECONDS
                self._listen(check_at - now)
                self._send_claims()
                self._collect_results()
            except Exception as error:
                telemetry.error(
                    "children.failed", "Unexpected error while managing child processes. Retrying.", exc_info=error
                )
                time.sleep(_CHECK_SECONDS)
        self._spawner.stop_all()
        for end in (self._wakeup_writer, self._wakeup_reader):
            end.close()
        self._selector.close()

    def _collect_results(self) -> None:
        """Pause while every child has many jobs left. Waking up for each result would slow the children down."""
        if min((len(child.held) for child in self._children), default=0) >= _MANY_HELD:
            time.sleep(_COLLECT_SECONDS)

    def _listen(self, timeout: float) -> None:
        for key, _ in self._selector.select(max(timeout, 0.0)):
            if (child := key.data) is None:
                with suppress(OSError):
                    self._wakeup_reader.recv(64)
                self._is_woken = False  # Last, or the flag could stay set after its byte was read.
                continue
            child.flush()
            self._read_frames(child)
        if self._should_recall:
            self._should_recall = False
            for child in self._children:
                if child.has_waiting and not child.is_recalled:
                    child.recall(TO_QUEUE)
        for child in self._children:
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if child.has_unsent else 0)
            if self._selector.get_key(child.connection).events != events:
                self._selector.modify(child.connection, events, child)

    def _read_frames(self, child: ChildProcess) -> None:
        try:
            for frame, content in child.read():
                self._handle_frame(child, frame, content)
        except EOFError:
            self._reap(child)

    def _handle_frame(self, child: ChildProcess, frame: Frame, content: bytes) -> None:
        match frame:
            case Frame.COMPLETED:
                self._handle_result(child, unpack_completed(content))
            case Frame.RESULT:
                self._handle_result(child, unpack_object(content))
            case Frame.RECALL:
                self._take_recalled(child, *unpack_object(content))
            case Frame.READY:
                self._spawner.mark_ready(child, unpack_object(content))
            case Frame.RETIRED:
                child.is_retired = True
            case Frame.PROGRESS:
                self._link.report_progress(*unpack_object(content))
            case Frame.HAS_STEPS:
                self._link.mark_has_steps(*unpack_object(content))
            case Frame.LOG:
                token, *line = unpack_object(content)
                if claim := child.held.get(token):
                    self._add_log_line(claim, LogLine(*line))
            case Frame.NO_CONNECTION:
                child.refused_at = time.monotonic()
                self._take_recalled(child, TO_OTHERS, unpack_object(content))
                self._on_refusal()
            case Frame.FAILED:
                child.failure = content.decode(errors="replace")

    def _handle_result(self, child: ChildProcess, result: AttemptResult) -> None:
        token = result.lease_token
        self._spawner.record_result(child)
        seconds = max(result.run_microseconds / 1_000_000, _MIN_SECONDS)
        self._handler_seconds += _SMOOTHING * (seconds - self._handler_seconds)
        self._stop_watching_heartbeat(token)
        if child.held.pop(token, None) is not None:
            self._deliver(result)

    def _take_recalled(self, child: ChildProcess, purpose: bytes, tokens: list[int]) -> None:
        child.is_recalled = False
        claims = [claim for token in tokens if (claim := child.held.pop(token, None))]
        if purpose == TO_QUEUE:
            for claim in claims:
                self._deliver(release(claim))
        else:
            self._backlog.extendleft(claims)  # They arrive newest first.

    def _stop_watching_heartbeat(self, token: int) -> None:
        if self._heartbeat_at.pop(token, None) is not None:
            self._heartbeats.end(token)

    # -------------------------------------------------------------------------------------------- claims to children

    def _send_claims(self) -> None:
        """Share the backlog among the children that are running out of jobs."""
        depth = min(max(int(_WORK_SECONDS / self._handler_seconds), 1), _MAX_HELD)
        rested_at = time.monotonic() - REST_SECONDS
        short = [
            each
            for each in self._children[: self.capacity]
            if each.is_ready and not each.is_retired and len(each.held) <= depth // 2 and each.refused_at < rested_at
        ]
        short.sort(key=lambda child: (len(child.held), child.refused_at))
        for position, child in enumerate(short):
            share = -(-len(self._backlog) // (len(short) - position))
            if claims := self._take_claims(min(depth - len(child.held), share)):
                child.page.set_worker_id(self._directory.worker_id)
                child.set_muted(self._list_muted())
                child.give(claims, self._directory.queues)

    def _take_claims(self, count: int) -> list[ClaimedJob]:
        claims: list[ClaimedJob] = []
        with suppress(IndexError):
            while len(claims) < count:
                claim = self._backlog.popleft()
                if self._may_begin(claim) and not self._find_stop(claim.lease_token):
                    claims.append(claim)
                else:
                    self._deliver(release(claim))
        return claims

    # -------------------------------------------------------------------------------------------- supervision

    def _supervise(self, now: float) -> None:
        clock = self._now()
        for child in self._children.copy():
            child.page.set_clock(clock)
            self._check_child(child, now)
            if child.process.poll() is not None:
                self._read_frames(child)
                self._reap(child)  # One of its subprocesses may be keeping the socket open.
        self._retire_surplus()
        self._spawner.check_exits()
        self._spawner.replenish()

    def _retire_surplus(self) -> None:
        """After a resize, let the extra children exit once their running job finishes."""
        for child in self._children[self.capacity :]:
            if not child.held:
                if child.is_ready:
                    child.is_retired = True
                    child.disconnect()
            elif len(child.held) > 1 and not child.is_recalled:
                child.recall(TO_OTHERS)

    def _register(self, child: ChildProcess) -> None:
        child.page.set_clock(self._now())
        self._selector.register(child.connection, selectors.EVENT_READ | selectors.EVENT_WRITE, child)

    def _check_child(self, child: ChildProcess, now: float) -> None:
        if (running := child.running) is None:
            return
        claim, (token, begun_at) = running
        stop = self._find_stop(token)
        if stop and child.page.find_stop(token) != stop:
            child.request_stop(token, stop)
        if len(child.held) > 1 and now - begun_at > _CHECK_SECONDS and not child.is_recalled:
            child.recall(TO_OTHERS)
        job_type = self._directory.job_types.get(claim.job_type_id)
        if job_type and job_type.heartbeat_timeout_seconds is not None:
            self._pass_heartbeat(claim, job_type.heartbeat_timeout_seconds, child.page.heartbeat_at)

    def _pass_heartbeat(self, claim: ClaimedJob, timeout_seconds: float, heartbeat_at: float) -> None:
        token = claim.lease_token
        if token not in self._heartbeat_at:
            self._heartbeats.begin(claim, timeout_seconds)
        elif self._heartbeat_at[token] != heartbeat_at:
            self._heartbeats.beat(token)
        self._heartbeat_at[token] = heartbeat_at

    def _reap(self, child: ChildProcess) -> None:
        """Record the outcome of a dead child's running job, and return its other claims to the backlog."""
        if child not in self._children:
            return
        self._selector.unregister(child.connection)
        self._spawner.remove(child)
        job = self._directory.identify(child.running[0]) if child.running else None
        if child.killed_for is not None:
            self._stop_watching_heartbeat(child.killed_for)
        self._handle_death(child)
        self._backlog.extendleft(reversed(child.held.values()))
        child.held.clear()
        self._spawner.log_exit(child, job)
        self._spawner.replenish()

    def _handle_death(self, child: ChildProcess) -> None:
        if (running := child.running) is None or child.held.pop(running[1].token, None) is None:
            return
        claim, (token, begun_at) = running
        self._stop_watching_heartbeat(token)
        job_type = self._directory.job_types[claim.job_type_id]
        if child.killed_for is not None:
            # This job had just started when the child was killed because of the previous one.
            result = forbid_retry(interrupt(claim, "child process killed because of another job"), job_type)
            if result.next_state is JobState.DEAD:
                log_outcome(self._directory.identify(claim), claim, result)
            self._deliver(result)
            return
        ran = int((time.monotonic() - begun_at) * 1_000_000)
        result = decide_after_child_death(
            claim,
            child.describe_exit(),
            ran,
            choose_retry_policy(job_type, claim.headers),
            job_type=job_type.name,
            quarantine_after=None if job_type.at_most_once else deaths_before_quarantine(job_type.name),
        )
        result = forbid_retry(result, job_type)
        result = limit_timeouts(result, claim, choose_timeout_limit(job_type, claim.max_attempts))
        is_muted = result.error is not None and result.error.fingerprint in self._list_muted()
        if tracer := find_tracer():
            tracer.end_unfinished(claim, self._directory.identify, result, is_muted=is_muted)
        if result.next_state in (JobState.DEAD, JobState.PARKED):
            log_outcome(self._directory.identify(claim), claim, result, is_muted=is_muted)
        self._deliver(result)
