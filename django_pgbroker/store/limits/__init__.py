"""Database access for unique jobs, limits, sequences, fair queues and quotas."""
