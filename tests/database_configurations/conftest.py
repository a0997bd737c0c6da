"""Fixtures shared with the worker tests."""

from tests.maintenance.connections import gateway, other_gateway, rows
from tests.worker.handlers import declare, gate
from tests.worker.timing import prompt_interrupts, tolerate_late_heartbeats
from tests.worker.workers import quick_settings, run_until_empty, start

__all__ = [
    "declare",
    "gate",
    "gateway",
    "other_gateway",
    "prompt_interrupts",
    "quick_settings",
    "rows",
    "run_until_empty",
    "start",
    "tolerate_late_heartbeats",
]
