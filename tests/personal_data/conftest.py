from tests.maintenance.connections import gateway, rival, rows
from tests.personal_data.planting import shop
from tests.worker.handlers import declare, gate
from tests.worker.workers import quick_settings, start

__all__ = ["declare", "gate", "gateway", "quick_settings", "rival", "rows", "shop", "start"]
