"""Unique jobs, concurrency and rate limits, sequences and quotas, as pure rules."""
