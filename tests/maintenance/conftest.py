"""Fixtures for the maintenance tests."""

from tests.maintenance.connections import gateway, notified_queues, other_gateway, rows

__all__ = ["gateway", "notified_queues", "other_gateway", "rows"]
