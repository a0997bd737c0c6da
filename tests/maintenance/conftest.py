"""Fixtures for the maintenance tests."""

from tests.maintenance.connections import gateway, heard, rival, rows

__all__ = ["gateway", "heard", "rival", "rows"]
