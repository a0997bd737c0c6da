"""Periodic maintenance tasks, and the runner that ensures each runs in one process at a time."""
