"""End a statement that is still running on one of Django's connections."""

from contextlib import suppress
from typing import Any

import psycopg
from psycopg.pq import PipelineStatus, TransactionStatus

from django_pgbroker.runtime.db.django_connections import transaction_status
from django_pgbroker.store.gateway import read_results

#: The timeout of a cancel request.
_CANCEL_SECONDS = 2.0


def cancel_statement(wrapper: Any) -> bool:
    """Cancel the connection's running statement, which would outlive its client. Safe from any thread.

    Return whether the server received a request to do so.
    """
    if _is_busy(wrapper):
        with suppress(Exception):
            wrapper.connection.cancel_safe(timeout=_CANCEL_SECONDS)
            return True
    return False


def finish_interrupted_statement(wrapper: Any) -> None:
    """Make a connection usable again after an exception, such as a soft time limit, has interrupted its query.

    The session survives. An open transaction fails, as after any other cancelled query.
    """
    raw = wrapper.connection
    # A stream or a COPY that is still in use holds the lock.
    if not _is_busy(wrapper) or raw.lock.locked() or raw.pgconn.pipeline_status != PipelineStatus.OFF:
        return
    if cancel_statement(wrapper):
        with suppress(psycopg.Error):
            read_results(raw)
    if _is_busy(wrapper) or raw.closed:
        raw.close()
        if wrapper.autocommit and not wrapper.in_atomic_block:  # Otherwise the caller must learn of its lost writes.
            wrapper.close()


def _is_busy(wrapper: Any) -> bool:
    return transaction_status(wrapper) == TransactionStatus.ACTIVE
