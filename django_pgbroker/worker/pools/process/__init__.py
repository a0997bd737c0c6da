"""Run handlers in child processes. ``pool`` and ``spawner`` run in the worker, and ``child`` in each child."""
