"""A job type, which Celery's worker doesn't run."""

from django_pgbroker import job


@job("site.quick")
def quick(): ...
