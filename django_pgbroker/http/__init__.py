"""The HTTP API for jobs, and the URL that progress bars poll. ``openapi.yaml`` describes both."""

from django_pgbroker.http.access import Caller

__all__ = ["Caller"]
