"""Pools run handlers in threads, on an event loop or in child processes. ``base.Pool`` is their interface."""
