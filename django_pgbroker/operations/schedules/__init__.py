"""Verbs and reads of schedules, and the tick that makes their occurrences."""
