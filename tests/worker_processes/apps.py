"""The app installed in the worker processes of scenarios and drills."""

from django.apps import AppConfig


class ScenariosConfig(AppConfig):
    name = "tests.worker_processes"

    def ready(self):
        from django_pgbroker.worker import leases

        # Three missed heartbeats take 1.5 seconds here, which a busy machine can cause. Only the lease limits these
        # workers. tests/worker/test_renewals.py covers the limit on missed heartbeats.
        leases._MAX_MISSED = 1_000
