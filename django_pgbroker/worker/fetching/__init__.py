"""Decide which queues to poll, how many jobs to claim, and which pool receives them."""
