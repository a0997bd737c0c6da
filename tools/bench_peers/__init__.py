"""Benchmark django_pgbroker and other job queues on the same server. Run it with `make bench`."""
