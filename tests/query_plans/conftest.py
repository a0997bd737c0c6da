"""Fixtures shared with the store and worker tests."""

from tests.maintenance.connections import gateway, other_gateway, rows
from tests.store.conftest import job_rows, move_clock
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = [
    "declare",
    "gate",
    "gateway",
    "job_rows",
    "move_clock",
    "other_gateway",
    "quick_settings",
    "rows",
    "run_until_empty",
    "start",
]
