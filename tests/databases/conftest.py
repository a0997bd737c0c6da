"""Fixtures shared with the worker tests."""

from tests.maintenance.connections import gateway, rival, rows
from tests.worker.handlers import declare, gate
from tests.worker.timing import prompt_interrupts, tolerate_late_heartbeats
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = [
    "declare",
    "gate",
    "gateway",
    "prompt_interrupts",
    "quick_settings",
    "rival",
    "rows",
    "run_until_empty",
    "start",
    "tolerate_late_heartbeats",
]
