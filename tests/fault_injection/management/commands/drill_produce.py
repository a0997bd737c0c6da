"""Enqueue jobs despite server outages, and print the IDs of the confirmed ones."""

import time

from django.core.management.base import BaseCommand
from django.db import DatabaseError, InterfaceError, connection

from tests.fault_injection.jobs import work
from tests.worker_processes.jobs import execute


class Command(BaseCommand):
    """``manage.py drill_produce``."""

    help = "Enqueue jobs one by one; after an error connect again and go on."

    def add_arguments(self, parser):
        parser.add_argument("--count", type=int, required=True)
        parser.add_argument("--milliseconds", type=int, default=0, help="how long each job works")
        parser.add_argument("--gate", help="go on after them until the test has opened this gate")
        parser.add_argument("--seconds", type=float, default=600, help="give up after this long")

    def handle(self, *, count, milliseconds, gate, seconds, **options):
        until = time.monotonic() + seconds
        left = count
        while time.monotonic() < until and (left > 0 or is_closed(gate)):
            try:
                handle = work.enqueue(milliseconds=milliseconds)
            except (DatabaseError, InterfaceError):
                connection.close()
                time.sleep(0.02)
                continue
            self.stdout.write(f"job {handle.id}")
            left -= 1
        self.stdout.write("produced everything" if left <= 0 else f"{left} jobs were not produced")


def is_closed(gate):
    """Return whether a gate was named and the test has not opened it yet."""
    return gate is not None and not execute("select 1 from gate where name = %s", gate)
