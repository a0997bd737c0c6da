"""Concurrency limits, rate limits, sequences and fair queues, as workers enforce them."""
