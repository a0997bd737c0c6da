"""The released import path of ``count_matching()``."""

from django_pgbroker.operations.actions.job_selection import count_matching

__all__ = ["count_matching"]
