"""A backend for Django's Tasks framework. Each task is a job type, and each task result is a job."""

from django_pgbroker.backend.base import PgBrokerBackend

__all__ = ["PgBrokerBackend"]
