from tests.alerts.conftest import site
from tests.maintenance.connections import gateway, other_gateway, rows
from tests.personal_data.sample_data import shop
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, start

__all__ = ["declare", "gate", "gateway", "other_gateway", "quick_settings", "rows", "shop", "site", "start"]
