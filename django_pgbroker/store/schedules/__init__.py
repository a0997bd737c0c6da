"""Statements of schedules and their occurrences."""
