"""Screens of schedules and their occurrences."""
