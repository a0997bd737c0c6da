"""Operator actions on jobs, queues and workers, with their permission checks and audit entries."""
