"""Tests that fail when a dependency changes a private name that django_pgbroker uses."""
