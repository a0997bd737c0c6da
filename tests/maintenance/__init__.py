"""Tests for the maintenance tasks against PostgreSQL, including races with other connections."""
