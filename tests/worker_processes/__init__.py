"""Tests that kill, freeze, disconnect and stop real processes. Also the Django app whose jobs they run."""
