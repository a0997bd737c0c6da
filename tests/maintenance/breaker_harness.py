"""A harness for testing the circuit breaker maintenance task."""

from django_pgbroker.domain.failures.breakers import BreakerState, CircuitBreaker, DeclaredBreaker
from django_pgbroker.maintenance.breakers import BreakerMonitor
from django_pgbroker.store.failures.breakers import Counts, declare_breakers, record_breaker_counts
from tests.maintenance.rows import Rows

FAILED, SNOOZED, LOST, INTERRUPTED = 2, 4, 6, 7


class BreakerHarness:
    """A queue, a job type with a circuit breaker, and a live worker that serves them."""

    def __init__(self, gateway, rows: Rows) -> None:
        self.gateway = gateway
        self.rows = rows
        self.queue = rows.queue()
        self.type = rows.job_type("shop.charge")
        rows.worker(knows=[self.type])
        self.id = self.declare(CircuitBreaker(failures=2))

    def declare(self, rules: CircuitBreaker) -> int:
        declared = DeclaredBreaker("type:shop.charge", rules, ("shop.charge",))
        [stored] = declare_breakers(self.gateway, [declared])
        return stored.id

    def serve(self, queue: str) -> int:
        """Add a queue to those that the worker serves, and return its ID."""
        self.rows.run("update pgbroker.worker set queues = queues || jsonb_build_object(%s::text, 1)", queue)
        return self.rows.queue(queue)

    def guard(self, queue: str) -> int:
        """Declare a breaker for the queue and return its ID."""
        [stored] = declare_breakers(self.gateway, [DeclaredBreaker(f"queue:{queue}", CircuitBreaker(), queue=queue)])
        return stored.id

    def set_state(self, breaker: int, state: BreakerState) -> None:
        self.rows.run("update pgbroker.breaker set state = %s where id = %s", state, breaker)

    def probes_of(self, breaker: int) -> list[int]:
        return self.rows.one("select probe_ids from pgbroker.breaker where id = %s", breaker)

    def pass_time(self) -> None:
        """Backdate the time when the probes were chosen by just over a minute."""
        self.rows.run("update pgbroker.breaker set window_began_at = now() - interval '61 s'")

    def open(self) -> None:
        [noted] = record_breaker_counts(self.gateway, {self.id: Counts(2, 0)})
        assert noted.is_opened

    def make_due(self) -> None:
        self.rows.run("update pgbroker.breaker set probes_at = now() - interval '1 s' where id = %s", self.id)

    def half_open(self) -> int:
        """Move the breaker to half-open and return the ID of its only probe."""
        self.open()
        self.make_due()
        self.tick()
        [probe] = self.probes
        return probe

    def job(self, **given) -> int:
        return self.rows.job(self.queue, job_type_id=self.type, **given)

    def tick(self):
        return BreakerMonitor().tick(self.gateway, 10)

    @property
    def state(self) -> BreakerState:
        return BreakerState(self.rows.one("select state from pgbroker.breaker where id = %s", self.id))

    @property
    def probes(self) -> list[int]:
        return self.rows.one("select probe_ids from pgbroker.breaker where id = %s", self.id)

    def execute(self, job: int, outcome: int) -> None:
        """Record a finished execution of the job without changing the job."""
        self.rows.run(
            "insert into pgbroker.execution (job_id, lease_token, tenant_id, queue_id, job_type_id, leased_at,"
            " finished_at, attempt, outcome)"
            " select id, nextval('pgbroker.lease_token_seq'), tenant_id, queue_id, job_type_id, now(), now(), 1, %s"
            " from pgbroker.job where id = %s",
            outcome,
            job,
        )

    def complete(self, job: int) -> None:
        self.rows.run(
            "with gone as (delete from pgbroker.job where id = %s returning *)"
            " insert into pgbroker.archived_job (id, tenant_id, queue_id, job_type_id, created_at, available_at,"
            " finished_at, state, priority, attempt, max_attempts, deaths, interruptions, version, arguments)"
            " select id, tenant_id, queue_id, job_type_id, created_at, available_at, now(), 10, 0, 1, 3, 0, 0, 1, '{}'"
            " from gone",
            job,
        )
