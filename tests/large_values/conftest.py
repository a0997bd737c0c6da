from tests.maintenance.connections import gateway, rows
from tests.worker.handlers import declare, gate
from tests.worker.workers import run_until_empty, start

__all__ = ["declare", "gate", "gateway", "rows", "run_until_empty", "start"]
