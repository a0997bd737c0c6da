"""Tests for the management commands."""
