"""Keep ``count_matching()`` importable from its released path, for backwards compatibility."""

from django_pgbroker.operations.actions.job_selection import count_matching

__all__ = ["count_matching"]
