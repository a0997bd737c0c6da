"""Job types with random combinations of options, and the calls that enqueue their jobs."""

from dataclasses import dataclass, replace
from decimal import Decimal

from hypothesis import strategies as st

from django_pgbroker import Concurrency, Constant, Debounce, RateLimit, Unique, job
from django_pgbroker.registry import registry

QUEUES = ("default", "other")
TENANTS = ("default", "acme")
PERIOD, MAX_WAIT, RATE_SECONDS = 20, 12, 10


@dataclass(frozen=True)
class Created:
    id: int


@dataclass(frozen=True)
class Deleted:
    id: int


@dataclass(frozen=True)
class Kind:
    """One job type. A deploy can rename it, and can rename its argument ``account`` with an upcaster."""

    number: int = 0
    #: "ignore", "replace", "raise", "debounce" or None.
    duplicates: str | None = None
    is_keyed_by_account: bool = False
    period: int = 0
    wait: int = 0
    max_wait: int | None = None
    #: "type", "account", "account and tenant" or None.
    concurrency: str | None = None
    has_rate: bool = False
    has_sequence: bool = False
    max_attempts: int = 1
    storage: str = "all"
    at_most_once: bool = False
    retry_on_timeout: bool = True
    renames: int = 0
    version: int = 1

    @property
    def names(self):
        return [f"features.{self.number}.{'new.' * count}job" for count in range(self.renames, -1, -1)]

    @property
    def parameter(self):
        return "account" if self.version == 1 else "customer"

    @property
    def runs_once(self):
        return self.at_most_once and self.storage != "atomic"

    def register(self, act):
        """Declare the job type. Its handler calls ``act()``."""

        def first(account: Decimal, event: Created | Deleted):
            act()

        def second(customer: Decimal, event: Created | Deleted):
            act()

        self.forget()
        template = f"{{{self.parameter}}}"
        key = template if self.is_keyed_by_account or self.duplicates == "replace" else None
        options = {"atomic": True} if self.storage == "atomic" else {"keep": self.storage}
        options |= {"at_most_once": self.runs_once, "retry_on_timeout": self.retry_on_timeout}
        if self.duplicates == "debounce":
            options["debounce"] = Debounce(self.wait, max_wait=self.max_wait, key=key)
        elif self.duplicates:
            options["unique"] = Unique(key, period=self.period, on_conflict=self.duplicates)
        if self.concurrency:
            key = None if self.concurrency == "type" else template
            options["concurrency"] = Concurrency(1, key=key, per_tenant="tenant" in self.concurrency)
        if self.has_rate:
            options["rate_limit"] = RateLimit(1, per=RATE_SECONDS, key=template)
        if self.has_sequence:
            options["sequence_key"] = f"account:{template}"
        if self.version == 2:
            options["upcasters"] = {1: lambda old: {"customer": old["account"], "event": old["event"]}}
        name, *aliases = self.names
        declare = job(
            name, aliases=aliases, version=self.version, max_attempts=self.max_attempts, retry=Constant(3), **options
        )
        return declare(first if self.version == 1 else second)

    def forget(self):
        for name in self.names:
            registry.forget(name)

    def key_of(self, tenant, arguments):
        """Return a value that is equal for duplicates."""
        is_partial = self.is_keyed_by_account or self.duplicates == "replace"
        return self.number, tenant, arguments[0] if is_partial else arguments

    def slot_of(self, tenant, arguments):
        """Return a value that is equal for the jobs that share the concurrency limit."""
        parts = self.concurrency.split(" and ")
        return self.number, "account" in parts and arguments[0], "tenant" in parts and tenant


@dataclass(frozen=True)
class Call:
    """One enqueue. ``arguments`` is an account and an event."""

    number: int
    tenant: str
    arguments: tuple
    delay: int | None = None
    expires: int | None = None
    priority: int = 0
    queue: str = "default"
    idempotency_key: str | None = None


def mostly(usual, *others):
    return st.sampled_from([usual] * 2 * len(others) + list(others))


kinds = st.builds(
    Kind,
    duplicates=st.sampled_from([None, "ignore", "ignore", "replace", "raise", "debounce", "debounce"]),
    is_keyed_by_account=st.booleans(),
    period=mostly(0, PERIOD),
    wait=st.sampled_from([0, 5]),
    max_wait=st.sampled_from([None, MAX_WAIT]),
    concurrency=st.sampled_from([None, None, "type", "account", "account and tenant"]),
    has_rate=mostly(False, True),
    has_sequence=mostly(False, True),
    max_attempts=st.integers(1, 2),
    storage=mostly("all", "failures", "none", "atomic"),
    at_most_once=mostly(False, True),
    retry_on_timeout=mostly(True, False),
)
kind_pairs = st.tuples(kinds, kinds).map(lambda pair: [replace(kind, number=n) for n, kind in enumerate(pair)])
numbers = st.integers(0, 1)
argument_pairs = st.tuples(
    st.sampled_from([Decimal(1), Decimal("1.00"), Decimal(2)]), st.sampled_from([Created(7), Deleted(7)])
)
options = st.fixed_dictionaries(
    {
        "delay": mostly(None, 2, 40),
        "expires": st.sampled_from([None, None, 4, 25, 60]),
        "priority": mostly(0, 5),
        "queue": mostly(*QUEUES),
        "idempotency_key": st.sampled_from([None] * 6 + ["a", "b"]),
    }
)
calls = st.builds(lambda *given: Call(*given[:3], **given[3]), numbers, mostly(*TENANTS), argument_pairs, options)
