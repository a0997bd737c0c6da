"""An app with handlers for all three executors. Only ``tests.worker_processes.executor_settings`` installs it."""
