"""Lock workflow signals, so that a sender and a job that starts to wait for the signal don't miss each other."""

from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from itertools import batched

from django.db import Error, transaction

from django_pgbroker.runtime.db.notifier import notify_each_on_commit
from django_pgbroker.runtime.django_internals import commit_callbacks
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.workflows.signals import (
    find_edges_of_sent_signals,
    satisfy_edges,
    take_signal_locks,
)

#: Half of PostgreSQL's default ``max_locks_per_transaction``.
MAX_SIGNAL_LOCKS = 32

_RECHECK_BATCH = 1_000


def lock_signals(gateway: CallerGateway, tenant: str, names: Collection[str], *, is_sending: bool) -> None:
    """Lock distinct signals until the caller's transaction ends, to send them or to wait for them."""
    locked = take_signal_locks(gateway, tenant, names, is_sending=is_sending, limit=MAX_SIGNAL_LOCKS)
    if locked == len(names) or not gateway.connection.in_atomic_block:
        return
    hooks = (hook for _, hook, _ in commit_callbacks(gateway.connection))
    recheck = next((hook for hook in hooks if isinstance(hook, _Recheck)), None)
    if recheck is None:
        recheck = _Recheck(gateway)
        transaction.on_commit(recheck, using=gateway.alias)
    recheck.names[tenant].update(names)


class _Recheck:
    """Checks the signals that could not be locked after the commit, and unblocks their jobs if they were sent."""

    def __init__(self, gateway: CallerGateway) -> None:
        self._gateway = gateway
        self.names: defaultdict[str, set[str]] = defaultdict(set)

    def __call__(self) -> None:
        # The caller's transaction has committed, so an error must not reach it. Maintenance does the same work later.
        with suppress(Error):
            for tenant, names in self.names.items():
                for batch in batched(names, _RECHECK_BATCH):
                    self._unblock(find_edges_of_sent_signals(self._gateway, tenant, batch, _RECHECK_BATCH))

    def _unblock(self, edge_ids: list[int]) -> None:
        if edge_ids:
            notify_each_on_commit(self._gateway, satisfy_edges(self._gateway, edge_ids).queues)
