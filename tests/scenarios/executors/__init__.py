"""An app with handlers for all three executors. Only ``tests.scenarios.executor_settings`` installs it."""
