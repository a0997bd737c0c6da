"""Read-only queries on jobs, queues, workers and the audit log, mainly for the admin and the commands."""
