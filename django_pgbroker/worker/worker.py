"""The worker's main loop: collect outcomes, run a poll cycle, and hand the claimed jobs to the pools."""

import time
from collections.abc import Callable, Container, Iterable, Sequence
from contextlib import suppress
from functools import partial

import django.db
import psycopg

from django_pgbroker import telemetry
from django_pgbroker.domain.records import AttemptResult, ClaimedJob
from django_pgbroker.domain.states import JobState, Outcome
from django_pgbroker.runtime.db.connections import is_out_of_connections
from django_pgbroker.runtime.db.forks import protect_forks
from django_pgbroker.runtime.db.network_timeouts import add_network_timeouts
from django_pgbroker.runtime.db.notifier import notify_workers
from django_pgbroker.runtime.lifecycle import WorkerEvent, worker_event
from django_pgbroker.runtime.signal_sender import SignalCall, flush_signals, send_later
from django_pgbroker.runtime.stopping import Stopping
from django_pgbroker.store.errors import is_read_only
from django_pgbroker.worker.breakers import BreakerReporter
from django_pgbroker.worker.claims import release_waiting
from django_pgbroker.worker.connections import WorkerConnections
from django_pgbroker.worker.control import Controller, WorkerLink
from django_pgbroker.worker.cycle import CycleReport, PollResult, run_cycle_safely
from django_pgbroker.worker.fetching.fetcher import Dispatcher
from django_pgbroker.worker.fetching.poller import Poll, QueuePoller
from django_pgbroker.worker.handlers.debugger import is_paused, keep_running
from django_pgbroker.worker.handlers.events import call_lost_hooks, send_outcome_signals
from django_pgbroker.worker.handlers.executor import AsyncExecutor
from django_pgbroker.worker.handlers.hygiene import check_pooled_connections
from django_pgbroker.worker.handlers.middleware import require_middleware
from django_pgbroker.worker.health import HealthState
from django_pgbroker.worker.leases import LEASES_NOT_KEPT, LeaseKeeper
from django_pgbroker.worker.leftovers import Leftovers
from django_pgbroker.worker.options import WorkerOptions
from django_pgbroker.worker.pacing import Pacer
from django_pgbroker.worker.pools.factory import PoolFactory, make_pools
from django_pgbroker.worker.pools.process.pool import ProcessPool
from django_pgbroker.worker.pools.starts import StartRecorder
from django_pgbroker.worker.recovery import LateCommitRecovery, Outage, recover_commit
from django_pgbroker.worker.run_groups import RunGroupUpdater
from django_pgbroker.worker.session import Session, open_session
from django_pgbroker.worker.shutdown import RECYCLED, Drain, Recycler
from django_pgbroker.worker.stacks import StackRecorder
from django_pgbroker.worker.state import CYCLE_LIMIT, Wake, WorkerState
from django_pgbroker.worker.suspects import Suspects
from django_pgbroker.worker.timeouts import TimeoutMonitor
from django_pgbroker.worker.transfers import Transfers
from django_pgbroker.worker.waking.coordinator import Coordinator
from django_pgbroker.worker.watchdog import Watchdog

_CONNECTION_ERRORS = (
    psycopg.OperationalError,
    psycopg.InterfaceError,
    django.db.OperationalError,
    django.db.InterfaceError,
)


def _announce(event: WorkerEvent) -> None:
    if worker_event.receivers:
        send_later([SignalCall(worker_event, None, {"event": event})])


class Worker:
    """Claim, run and acknowledge jobs until asked to stop.

    After each heartbeat, ``on_heartbeat`` receives the number of running handlers and whether the worker is draining.
    ``on_expiry`` must end the process: it is stuck, or leases are expiring while handlers run. Both run in other
    threads. ``make_process_pool`` replaces the worker's own child processes.
    """

    def __init__(
        self,
        options: WorkerOptions,
        on_heartbeat: Callable[[int, bool], None] = lambda _running, _is_draining: None,
        on_expiry: Callable[[], object] = lambda: None,
        make_process_pool: PoolFactory | None = None,
    ) -> None:
        add_network_timeouts()
        self.options = self._requested_options = options
        self._make_process_pool = make_process_pool
        self._on_heartbeat = on_heartbeat
        self._on_expiry = on_expiry
        self.stopping = Stopping(on_change=self._check_stopping)
        self._state = WorkerState(self.stopping)
        #: Claims of the last poll cycle that are not dispatched yet.
        self._found: list[PollResult] = []
        self._outage = Outage()
        self._queues_checked_at = time.monotonic()
        self._late_commits = LateCommitRecovery()
        self._run_groups = RunGroupUpdater()
        self.leftovers = Leftovers()
        self._recycler = Recycler(
            options.max_jobs, options.max_memory_mb, options.max_hung or max(1, options.concurrency // 2)
        )
        self.health = HealthState(
            options.name, self.stopping.drain.is_set, lambda: self._outage.is_active, self._state.has_unsaved_results
        )
        self.claim_stats = self._state.claim_stats
        self.session: Session | None = None
        self._has_announced_drain = False
        self._drain_awaits: Callable[[], bool] = bool
        #: The number of handlers still running when ``run`` returned. Their jobs were released.
        self.left_running = 0
        #: Whether an operator asked the worker to exit. Set when ``run`` returns.
        self.is_stopped_by_operator = False

    def run(self, on_ready: Callable[[], None] | None = None, on_exit: Callable[[], None] = lambda: None) -> int:
        """Run until stopped, or until the queues are empty if ``until_empty`` is set.

        Other threads can borrow the session's shared connection from ``on_ready`` until ``on_exit``.

        Returns:
            The exit status: 0, ``RECYCLED``, ``LEASES_NOT_KEPT``, or 1 if the worker was aborted or could not
            release its jobs.

        Raises:
            ConfigurationError: The queues, the job types or the middleware conflict with the settings.
            psycopg.Error, django.db.Error: The database is unusable, for example because it is not migrated.
        """
        require_middleware(self.options.job_type_names())
        worker_event.send(None, event=WorkerEvent.STARTING, options=self.options)
        session = self._open_session()
        if session is None:
            return 0
        self._start(session)
        _announce(WorkerEvent.READY)
        with self._watchdog:
            try:
                if on_ready:
                    on_ready()
                while not self._is_done(session):
                    self._work_once(session)
            finally:
                on_exit()
                self._finish(session)
        if self._keeper.has_given_up:
            return LEASES_NOT_KEPT
        if self.stopping.abort.is_set() or self._drain.has_unreleased_jobs:
            return 1
        return RECYCLED if self._recycler.reason else 0

    @property
    def awaits_jobs(self) -> bool:
        """Whether a shutdown is waiting for jobs that can't be repeated. Any thread can read this."""
        return self._drain_awaits()

    def poll_now(self) -> None:
        """Poll every queue. Any thread can call this."""
        self._state.inbox.wake()

    def change_options(self, options: WorkerOptions) -> None:
        """Serve the queues and job types of ``options`` from the next poll cycle on. Any thread can call this."""
        self._requested_options = options
        self._state.inbox.wake()

    # -------------------------------------------------------------------------------------------- start and end

    def _open_session(self) -> Session | None:
        while not self.stopping.drain.is_set():
            opened = WorkerConnections(self.options)
            try:
                return open_session(self.options, opened)
            except Exception as error:
                opened.close()  # Waiting workers that each kept one connection could starve each other.
                if not (isinstance(error, _CONNECTION_ERRORS) or is_read_only(error)):
                    raise
                self._wait_for_database(error)
        return None

    def _start(self, session: Session) -> None:
        """Create the components that need a session, and start their threads and child processes."""
        settings, state = self.options.settings, self._state
        self.session = session
        session.transfers = Transfers(self.stopping, self.health.record_iteration, self._dispatch_small_claims)
        state.attach(session.directory)
        self._keeper = keeper = LeaseKeeper(session, state, self._after_heartbeat)
        link = WorkerLink(session, state, keeper)
        executor = AsyncExecutor(
            session.directory,
            settings.result_limit_bytes,
            link,
            state.heartbeats,
            is_muted=state.breakers.is_muted,
            add_log_line=state.logs.add,
        )
        self._starts = starts = StartRecorder(
            session.connections.borrow, settings.lease_seconds, state.in_flight.find, state.stops.find
        )
        self._pools = pools = make_pools(
            session, state, link, executor, self._may_begin, starts=starts, make_process_pool=self._make_process_pool
        )
        state.in_flight.list_lingering = pools.lingering_tokens
        self._dispatcher = Dispatcher(session, pools, state.in_flight)
        self._pacer = Pacer(session, state, self._dispatcher)
        self._suspects = Suspects(session, state, pools)
        stacks = StackRecorder(pools, state)
        self._timeouts = TimeoutMonitor(
            pools,
            state.stops,
            session.clock,
            grace_seconds=settings.stop_grace_seconds,
            identify=session.directory.identify,
            make_result=executor.result_of_abandoned,
            deliver=state.inbox.put,
            is_paused=lambda: is_paused() or any(pool.has_paused_child for pool in pools),
            beat=state.heartbeats.beat,
            is_stalled=state.heartbeats.is_stalled,
            record_stacks=stacks.record,
        )
        self._coordinator = Coordinator(session, state.inbox)
        self._controller = Controller(
            session,
            state,
            keeper,
            pools=pools,
            dispatcher=self._dispatcher,
            timeouts=self._timeouts,
            stacks=stacks,
            coordinator=self._coordinator,
        )
        self._breaker_reporter = BreakerReporter(
            session, state.breakers, pools, state.in_flight, keeper.request_heartbeat
        )
        self._watchdog = Watchdog(keeper, pools, state, self.health, self._on_expiry)
        self._drain = Drain(session, state, pools, keeper)
        self._drain_awaits = lambda: bool(self._drain.awaited_ids)
        self.health.attach(session.worker_id, keeper, pools.running_ids)

        protect_forks()
        check_pooled_connections()
        pools.start()
        keep_running(self._timeouts).start()
        session.connections.start(self._controller.on_notification)
        self._coordinator.start()
        keeper.start(self._controller)
        starts.start()

    def _after_heartbeat(self, running: int, is_draining: bool) -> None:
        self._on_heartbeat(running, is_draining)
        _announce(WorkerEvent.HEARTBEAT)

    def _announce_drain(self) -> None:
        if not self._has_announced_drain:
            self._has_announced_drain = True
            _announce(WorkerEvent.DRAINING)

    def _finish(self, session: Session) -> None:
        self.health.record_iteration()
        self._announce_drain()
        if self.stopping.drain.is_set():
            session.shorten_timeout()
        timeout = 1.0 if self._outage.is_active else 5.0
        self._starts.stop()
        self._keeper.stop()
        self._timeouts.stop()
        self._pools.close(timeout_seconds=1.0)
        self.left_running = len(self._pools.running_ids()) + self._pools.hung_count
        self._keeper.join(timeout)
        self.is_stopped_by_operator = self._controller.is_stopped_by_operator
        call_lost_hooks(self._state.in_flight.take_refused(), session.directory)
        try:
            self._state.logs.save(session.gateway, is_last=True)
            self._coordinator.update_groups(is_leaving=True)
            session.end("aborted" if self.stopping.abort.is_set() else "stopped")
        except psycopg.Error:
            session.close()
        flush_signals(timeout)
        for pool in self._pools:
            if isinstance(pool, ProcessPool):
                pool.wait_for_exits(self.stopping.abort.is_set)
        worker_event.send_robust(None, event=WorkerEvent.STOPPED)
        session.connections.close(timeout)
        telemetry.info("worker.stopped", "Worker stopped.", worker=session.worker_id)

    def _is_done(self, session: Session) -> bool:
        if self._found or not self._state.in_flight.is_empty:
            return False
        if self.stopping.drain.is_set():
            return True
        if self._run_groups.seconds_left is not None or self.leftovers.awaits_maintenance:
            return False
        if not self.options.until_empty or not all(poller.is_empty or poller.is_paused for poller in session.pollers):
            return False
        try:
            if self._add_new_queues(session) or self.leftovers.exist(session):
                return False
            session.log_remaining_jobs()
        except psycopg.Error as error:
            self._recover(session, error)
            return False
        return True

    # -------------------------------------------------------------------------------------------- the loop

    def _work_once(self, session: Session) -> None:
        self.health.record_iteration()
        pause = self._state.pause
        deadlines = (
            self._run_groups.seconds_left,
            self._drain.seconds_left or None,
            self._coordinator.seconds_left,
            pause.seconds_left,
        )
        with session.connections.idle():
            results, wakes = self._pacer.wait(
                has_claims=bool(self._found), may_claim=self._may_claim(), deadlines=deadlines
            )
        session.transfers.start_cycle()
        self._state.in_flight.check_withheld()
        call_lost_hooks(self._state.in_flight.take_refused(), session.directory)
        self._controller.apply_commands()
        self._controller.report_hung_handlers()
        for wake in wakes:
            if wake.polls:
                self._wake(session, wake, is_notified=wake.queue is not None)
        self._dispatcher.measure(results)
        try:
            # The drain comes first, because the next statements keep raising during an outage.
            if self.stopping.drain.is_set():
                self._announce_drain()
                self._dispatch_claims()
                self._suspects.release_waiting()
                self._drain.step(is_busy=self._pacer.is_busy)
            if pause.is_requested:
                self._dispatch_claims()
                release_waiting(self._pools, self._state.in_flight)
                pause.begin()
            if self._keeper.should_give_up(is_running=bool(self._pools.running_ids())):
                self.stopping.request_drain()
            self._state.logs.save(session.gateway, on_batch=partial(self._after_log_batch, session))
            self._sync_breakers(self._found)
            self._apply_options(session)
            if self._is_queue_check_due(session, wakes):
                self._add_new_queues(session)
            session.record_queues()
            self._coordinator.update_groups(is_leaving=self.stopping.drain.is_set())
            self._run_cycle(session)
            self._exchange_messages()
            self._advance_suspects(session)
            self._update_groups(session)
            self._check_recycling()
            # Abandoned claims look like late commits, but their handlers may have started.
            if self._late_commits.is_due and not self._drain.has_unreleased_jobs:
                self._dispatch_claims()
                self._late_commits.check(session, self._state.in_flight.claims)
        except (psycopg.Error, *_CONNECTION_ERRORS) as error:
            self._recover(session, error)

    def _after_log_batch(self, session: Session) -> None:
        session.transfers.record_upload()
        self._dispatch_claims()  # Until then, nothing renews their leases.

    def _apply_options(self, session: Session) -> None:
        options = self._requested_options
        if options is session.options and not session.has_new_missing_types:
            return
        self._dispatch_claims()
        if options is not session.options:
            session.change_options(options)
        session.skip_missing_types()
        self._dispatcher.update_pollers()
        self._controller.pause_new_pollers()
        release_waiting(self._pools, self._state.in_flight)

    def _is_queue_check_due(self, session: Session, wakes: Sequence[Wake]) -> bool:
        if not session.expects_queues:
            return False
        known = session.directory.queues.values()
        is_late = time.monotonic() - self._queues_checked_at >= self.options.settings.poll_max_seconds
        return is_late or any(wake.polls and wake.queue not in known and session.accepts(wake.queue) for wake in wakes)

    def _add_new_queues(self, session: Session) -> bool:
        """Look for new queues, as for ``--queues '*'``, and return whether there are any."""
        if not session.expects_queues:
            return False
        self._queues_checked_at = time.monotonic()
        if pollers := session.add_new_queues():
            self._dispatcher.update_pollers()
        return bool(pollers)

    def _run_cycle(self, session: Session) -> None:
        """Send a poll cycle, and dispatch the previous cycle's claims while the server works."""
        limit = self._state.progress.limit_outcomes(self._state.in_flight.results, CYCLE_LIMIT)
        results = self._state.in_flight.begin_cycle(limit)
        reports = self._state.progress.take(results)
        recorded: list[tuple[AttemptResult, ClaimedJob]] = []
        try:
            if not results or (self._found and session.transfers.needs_pieces(results) and self._has_large_claims):
                self._dispatch_claims()  # Until then, nothing renews their leases.
            holders = self._state.in_flight.key_holders(results)
            session.expect_limited_jobs({claim.queue_id for claim in holders}, time.monotonic())
            if results or self._state.in_flight.has_recorded:
                session.expect_dependents(self._pacer.unblocked_queues, max(len(results), 1), time.monotonic())
            polls = self._plan_polls()
            if not (results or polls or reports or holders or self._pacer.is_count_due):
                return
            recorded = self._state.in_flight.take_recorded()
            is_optimistic = not (self._pacer.is_busy or self.stopping.drain.is_set())
            started_at = time.monotonic()
            report = run_cycle_safely(
                session,
                results,
                polls,
                self._dispatch_small_claims,
                reports,
                [result for result, _ in recorded],
                {key_id for claim in holders for key_id in claim.key_ids or ()},
                is_optimistic,
            )
        except BaseException:
            self._state.in_flight.abandon_cycle()
            self._state.in_flight.put_back_recorded(recorded)
            self._state.progress.put_back()
            raise
        if polls:
            self._dispatcher.cycle_seconds.append(time.monotonic() - started_at)
        self._state.progress.end_cycle(report.progressed, self._state.in_flight.identify)
        self._after_cycle(session, report, recorded)
        self._sync_breakers([*self._found, *report.found])
        has_waited, self._found = bool(self._found), self._found + report.found
        if has_waited or not self._state.inbox.has_items or self._state.in_flight.large_arguments:
            self._dispatch_claims()

    def _plan_polls(self) -> list[Poll]:
        self._exchange_messages()
        if not self._may_claim():
            return []
        if self._found and self._dispatcher.plan_checks(self._found, time.monotonic()):
            self._dispatch_claims()  # The pollers must learn the results in order.
        if pollers := self._dispatcher.plan_checks(self._found, time.monotonic()):
            self._coordinator.check(pollers)
            self.health.record_cycle()
        polls = self._dispatcher.plan(self._found, time.monotonic())
        return [self._suspects.restrict(poll) for poll in polls]

    def _exchange_messages(self) -> None:
        self._coordinator.exchange(lambda: self._dispatcher.free_pools(self._found) if self._may_claim() else ())

    def _may_claim(self) -> bool:
        is_exiting = self.stopping.drain.is_set() or self._recycler.is_exhausted
        can_renew = not (self._keeper.is_renewal_overdue or self._keeper.lacks_connection or self._outage.is_borrowing)
        return can_renew and not (is_exiting or self._suspects.is_exclusive or self._state.pause.seconds_left)

    def _advance_suspects(self, session: Session) -> None:
        """Start the suspects that can run. Poll again when some start or end, because the last poll skipped jobs."""
        if self._suspects.make_room():
            self._wake(session, Wake())
        for claims in self._suspects.take_startable(undispatched=sum(map(len, self._found))):
            self._dispatcher.give(claims)
            self._wake(session, Wake())

    def _after_cycle(
        self, session: Session, report: CycleReport, recorded: Sequence[tuple[AttemptResult, ClaimedJob]]
    ) -> None:
        self._outage.end()
        self._pacer.record_cycle(report)
        self.health.record_cycle()
        now = time.monotonic()
        settings, woken, retried = self.options.settings, set(report.woken_queues), set()
        finished = [*self._state.in_flight.end_cycle(report.acknowledged), *recorded]
        self._dispatcher.update_throttles(report.found, finished, now)
        self._breaker_reporter.record_finished(finished, report.acknowledged.stale)
        # The server is idle until the next cycle, so most of the steps below skip plain successes.
        completed = Outcome.COMPLETED
        unusual = [(each, claim) for each, claim in finished if each.outcome is not completed or claim.run_group_id]
        self._run_groups.record(unusual, report.parents_to_retry)
        released = [result.lease_token for result, _ in unusual if result.outcome is Outcome.RELEASED]
        self._recycler.record_finished(len(finished) - len(released), released)
        if self.options.is_burst:
            self.leftovers.record(result for result, _ in finished)
        send_outcome_signals(
            finished,
            session.directory,
            refused=report.acknowledged.stale,
            cancelled=report.cancelled,
        )
        call_lost_hooks(self._state.in_flight.take_refused(), session.directory)
        self._state.stops.forget_all(claim.lease_token for _, claim in finished)
        for result, claim in unusual:
            if result.next_state < JobState.COMPLETED:
                session.expect(claim.queue_id, now + result.delay_seconds)
            if result.next_state is JobState.PENDING:
                woken.add(session.directory.queues[claim.queue_id])
            elif result.next_state is JobState.SCHEDULED and result.delay_seconds < 2 * settings.poll_max_seconds:
                retried.add(session.directory.queues[claim.queue_id])
        for name in retried if settings.listen else ():  # This worker may be full or gone when they are due.
            notify_workers(self.options.database, name)
        # Polls run last in their transaction, so they have already seen the jobs that this cycle released.
        self._wake_queues(session, woken, skip={each.poll.poller for each in report.found if each.poll.covers_queue})
        self._wake_queues(session, {name for each in report.found for name in each.woken_queues})

    def _update_groups(self, session: Session) -> None:
        is_idle = self._state.in_flight.is_idle and not self._found
        self._wake_queues(session, self._run_groups.update(session.gateway, is_idle=is_idle))

    def _wake_queues(self, session: Session, queues: Iterable[str], skip: Container[QueuePoller] = ()) -> None:
        for name in queues:
            self._pacer.stop_sharing_commits()
            self._wake(session, Wake(name), skip)
            if self.options.settings.listen:
                notify_workers(self.options.database, name)

    def _dispatch_claims(self) -> None:
        """Track the jobs of the last poll cycle as in flight, and give them to their pools."""
        waiting, self._found = self._found, []
        if waiting:
            self._dispatcher.dispatch(waiting, self.claim_stats, self._suspects.hold)

    def _dispatch_small_claims(self) -> None:
        """Large arguments need a statement, which has to wait until the current poll cycle has ended."""
        if not self._has_large_claims:
            self._dispatch_claims()

    @property
    def _has_large_claims(self) -> bool:
        return any(found.has_large_arguments for found in self._found)

    def _may_begin(self, claim: ClaimedJob) -> bool:
        """Return whether a job may start. Called by the pools, from their threads, just before each handler."""
        if (
            self._outage.is_active
            or self._state.pause.is_requested
            or self._keeper.is_renewal_overdue
            or self._state.in_flight.is_lost(claim.lease_token)
            or not self._dispatcher.may_begin(claim)
        ):
            return False
        return (
            self._controller.may_begin(claim)
            and self._state.breakers.may_begin(claim)
            and self._recycler.may_begin(claim.lease_token)
        )

    def _sync_breakers(self, found: Sequence[PollResult]) -> None:
        """Save failures and apply breaker changes before the claims in ``found`` can start."""
        self._breaker_reporter.flush()
        if self._state.breakers.has_update:
            self._breaker_reporter.adopt([claim for each in found for claim in each.claims])

    def _wake(
        self, session: Session, wake: Wake, skip: Container[QueuePoller] = (), *, is_notified: bool = False
    ) -> None:
        now = time.monotonic()
        for poller in session.pollers:
            if wake.queue in (None, poller.name) and poller not in skip:
                poller.wake(now, is_notified=is_notified)

    def _check_stopping(self) -> None:
        """Keep a hanging poll cycle from outlasting the drain. Called in a signal handler or by the lease keeper."""
        if self.session and self.stopping.terminate.is_set():
            self.session.shorten_timeout()
        self._state.inbox.wake()

    # -------------------------------------------------------------------------------------------- recovery

    def _check_recycling(self) -> None:
        if self.stopping.drain.is_set():
            return
        if self._recycler.is_exhausted:
            release_waiting(self._pools, self._state.in_flight)
        hung_count = 0 if self.options.is_in_process else self._pools.hung_count  # A new worker would free no thread.
        if self._recycler.check(hung_count, is_idle=self._state.in_flight.is_idle and not self._found):
            self.stopping.request_finish()

    def _recover(self, session: Session, error: Exception) -> None:
        self._found = []  # recover_commit() releases these claims.
        self._dispatcher.limit_next_claim()
        session.transfers.limit_next_upload()
        self._keeper.record_outage()
        self._wait_for_database(error)
        self._wake(session, Wake())  # Notifications were discarded during the wait.
        for poller in session.pollers:
            poller.schedule.plan_claim(time.monotonic())  # A check would not end the outage.
        if self._drain.is_long_over:
            self._drain.abandon_claims("database queries are failing")
            return
        try:
            with self._watchdog.ignoring_loop():
                session.reconnect()
            if self.stopping.terminate.is_set():
                session.shorten_timeout()
            self._state.in_flight.forget(
                recover_commit(session, self._state.in_flight.claims, self._state.in_flight.results)
            )
            self._late_commits.expect(session)
        except psycopg.Error as again:
            self._outage.record(again)
            if is_out_of_connections(again):
                self._return_jobs(session)
            if self._drain.is_over:
                self._drain.abandon_claims("the database is unavailable")

    def _return_jobs(self, session: Session) -> None:
        """Record outcomes and release waiting jobs on the shared connection, whose heartbeats would keep them here."""
        in_flight, lost = self._state.in_flight, session.gateway
        self._outage.is_borrowing = True
        with suppress(psycopg.Error), session.connections.shared.borrow() as session.gateway:
            in_flight.forget(recover_commit(session, in_flight.claims, in_flight.results))
            self._suspects.release_waiting()
            release_waiting(self._pools, in_flight)
            self._run_cycle(session)
        session.gateway, self._outage.is_borrowing = lost, False

    def _wait_for_database(self, error: Exception) -> None:
        """Back off, but keep accepting outcomes and wake on a signal."""
        self._outage.record(error)
        self.health.record_iteration()
        self._state.receive(self._outage.next_wait_seconds())
