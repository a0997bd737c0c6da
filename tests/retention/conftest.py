from tests.maintenance.connections import gateway, other_gateway, rows
from tests.personal_data.sample_data import shop
from tests.retention.history import history
from tests.retention.hooks import copied
from tests.worker.handlers import declare

__all__ = ["copied", "declare", "gateway", "history", "other_gateway", "rows", "shop"]
