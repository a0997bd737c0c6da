"""The interface that all pools implement, and the collection of a worker's pools."""

import time
from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.stops import Stop


class Running(NamedTuple):
    """A running handler and its monotonic start time."""

    claim: ClaimedJob
    begun_at: float
    #: Whether the worker lets it run on when its lease can't be renewed.
    outlasts_lease: bool = False


class Pool(Protocol):
    """Run each claim once, and deliver one outcome for each claim that is not taken back or abandoned.

    Every method is thread-safe, and only ``close`` waits for a handler.
    """

    @property
    def kind(self) -> ExecutorKind: ...

    @property
    def capacity(self) -> int:
        """The maximum number of handlers that run at once."""

    @property
    def backlog_size(self) -> int:
        """The number of claims that are waiting to start."""

    @property
    def hung_count(self) -> int:
        """The number of abandoned handlers that are still running."""

    @property
    def has_paused_child(self) -> bool:
        """Whether a child process is waiting in a debugger."""

    def start(self) -> None: ...

    def resize(self, capacity: int) -> None:
        """Change the capacity. Running handlers finish, and no more start until there is room."""

    def give(self, claims: Sequence[ClaimedJob]) -> None:
        """Add claims to the backlog. They start in this order."""

    def take_backlog(self) -> list[ClaimedJob]:
        """Empty the backlog and return its claims, newest first."""

    def running(self) -> list[Running]: ...

    def running_ids(self) -> set[int]: ...

    def lingering_tokens(self) -> set[int]:
        """Return the fencing tokens of the jobs whose code is still running, although they may have an outcome."""

    def read_stacks(self, lease_tokens: Collection[int]) -> dict[int, str]:
        """Return the formatted stacks of the handlers that are running here. One thread at a time can call this."""

    def interrupt(self, lease_token: int, stop: Stop, *, is_last_call: bool) -> None:
        """Interrupt a handler, if it is running.

        The first call cancels its statement or task. The last call, after half of the grace period, uses any means that
        leave the process usable.
        """

    def abandon(self, lease_token: int) -> bool:
        """Stop waiting for a handler and replace its slot.

        Return ``True`` if the caller must now deliver its outcome, and ``False`` if it is not running here.
        """

    def close(self, timeout_seconds: float) -> None:
        """Shut down, waiting up to the timeout for idle slots to exit."""


class Pools:
    """All pools of a worker, by kind. Each method calls the ``Pool`` method of the same name on every pool."""

    def __init__(self, pools: Mapping[ExecutorKind, Pool]) -> None:
        self._pools = pools

    def __getitem__(self, kind: ExecutorKind) -> Pool:
        return self._pools[kind]

    def __iter__(self) -> Iterator[Pool]:
        return iter(self._pools.values())

    def start(self) -> None:
        for pool in self:
            pool.start()

    def take_backlog(self) -> list[ClaimedJob]:
        return [claim for pool in self for claim in pool.take_backlog()]

    def running(self) -> list[Running]:
        return [running for pool in self for running in pool.running()]

    def running_ids(self) -> set[int]:
        return set().union(*(pool.running_ids() for pool in self))

    def lingering_tokens(self) -> set[int]:
        return set().union(*(pool.lingering_tokens() for pool in self))

    def hung_tokens(self) -> set[int]:
        """Return the fencing tokens of the abandoned handlers that are still running."""
        tokens = {token for pool in self if pool.hung_count for token in pool.lingering_tokens()}
        return tokens and tokens - {each.claim.lease_token for each in self.running()}

    def read_stacks(self, lease_tokens: Collection[int]) -> dict[int, str]:
        return {token: stack for pool in self for token, stack in pool.read_stacks(lease_tokens).items()}

    @property
    def capacity(self) -> int:
        return sum(pool.capacity for pool in self)

    @property
    def hung_count(self) -> int:
        return sum(pool.hung_count for pool in self)

    def interrupt(self, lease_token: int, stop: Stop, *, is_last_call: bool) -> None:
        for pool in self:
            pool.interrupt(lease_token, stop, is_last_call=is_last_call)

    def abandon(self, lease_token: int) -> bool:
        return any(pool.abandon(lease_token) for pool in self)

    def close(self, timeout_seconds: float) -> None:
        until = time.monotonic() + timeout_seconds
        for pool in self:
            pool.close(max(until - time.monotonic(), 0.0))


def pop_all[T](backlog: deque[T]) -> list[T]:
    """Empty a backlog, newest first, while other threads may be taking items from its front."""
    items = []
    with suppress(IndexError):
        while True:
            items.append(backlog.pop())
    return items
