from tests.maintenance.connections import gateway, other_gateway, rows
from tests.store.conftest import job_rows
from tests.worker.handlers import declare, gate
from tests.worker.workers import start

__all__ = ["declare", "gate", "gateway", "job_rows", "other_gateway", "rows", "start"]
