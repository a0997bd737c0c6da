"""Integrations with optional third-party services."""
