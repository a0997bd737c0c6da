"""Move large values in pieces. Each piece is a statement, so the usual time limits suit any size and a slow network.

Call these first in a transaction, so that no row is locked meanwhile. They call ``on_piece`` after each piece.
"""

import codecs
from collections.abc import Callable, Collection

from django_pgbroker.store.arrays import array_of_integers
from django_pgbroker.store.gateway import Gateway

#: The most that one statement moves. An upload has no response until it ends, and an exiting worker waits only briefly.
DOWNLOAD_BYTES = 524_288
UPLOAD_BYTES = 131_072

#: The statement ``fetch_arguments`` has the same number.
_ROWS_PER_PIECE = 32


def download_arguments(
    gateway: Gateway, job_ids: Collection[int], max_bytes: int, on_piece: Callable[[], None]
) -> dict[int, str | None]:
    """Return the arguments of the first jobs, up to the one that takes their size to ``max_bytes``."""
    params = {"ids": array_of_integers(job_ids), "bytes": max_bytes, "row_bytes": DOWNLOAD_BYTES // _ROWS_PER_PIECE}
    gateway.send("open_arguments", params)
    received: dict[int, bytearray] = {}
    while True:
        rows = gateway.fetch("fetch_arguments")
        for job_id, part in rows:
            received.setdefault(job_id, bytearray()).extend(part)
        _end_piece(gateway, on_piece)
        if len(rows) < _ROWS_PER_PIECE:
            break
    gateway.send("close_arguments")
    return {job_id: received.pop(job_id).decode() or None for job_id in list(received)}


def upload_results(gateway: Gateway, text: str, on_piece: Callable[[], None]) -> int:
    """Store the text for ``acknowledge_jobs`` in this transaction, and return the number of its pieces."""
    encoded, number = text.encode(), 0
    parts = (encoded[start : start + UPLOAD_BYTES] for start in range(0, len(encoded), UPLOAD_BYTES))
    for number, piece in enumerate(codecs.iterdecode(parts, "utf-8"), 1):
        gateway.fetch("upload_results", {"number": number, "piece": piece})
        _end_piece(gateway, on_piece)
    return number


def _end_piece(gateway: Gateway, on_piece: Callable[[], None]) -> None:
    on_piece()
    gateway.send("restart_transaction_timeout")
