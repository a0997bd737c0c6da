"""``manage.py pgbroker_alerts``: check for problems without a worker, and send a test alert."""

import threading
from argparse import Namespace
from collections.abc import Collection, Sequence
from typing import Any

import psycopg
from django.core.management.base import CommandError, CommandParser

from django_pgbroker.domain.alerts.rules import AlertKind
from django_pgbroker.domain.text import make_printable
from django_pgbroker.maintenance.alerts import Alerter
from django_pgbroker.maintenance.error_groups import ErrorAggregator
from django_pgbroker.maintenance.runner import MaintenanceRunner
from django_pgbroker.maintenance.stalls import QuietStallMonitor
from django_pgbroker.management.base import BrokerCommand, add_database_option
from django_pgbroker.management.errors import printable_message
from django_pgbroker.operations.alerts.channels import (
    Channel,
    Delivery,
    are_alerts_enabled,
    get_alert_settings,
    list_channels,
)
from django_pgbroker.operations.alerts.descriptions import describe_test
from django_pgbroker.operations.alerts.formats import format_subject
from django_pgbroker.signals import job_enqueued

_ALERTS_ARE_OFF = "Alerts are off. Turn DEBUG off, or set 'enabled' to True in PGBROKER['ALERTS']."


class Command(BrokerCommand):
    needs_all_job_types = False
    help = "Check for problems and send alerts, even if no worker is running, or send a test alert."
    examples = "manage.py pgbroker_alerts check\nmanage.py pgbroker_alerts test"
    # A bad deploy that fails the system checks also keeps the workers from starting.
    requires_system_checks = []

    def add_arguments(self, parser: CommandParser) -> None:
        purpose = "Check for problems once and send the alerts that are due. Run this from cron."
        check = self.add_subcommand(parser, "check", self._check, purpose)
        check.set_defaults(covers_all_databases=True)
        add_database_option(check)
        purpose = "Send a test alert to the recipients and to each webhook."
        self.add_subcommand(parser, "test", self._test, purpose)

    def handle_database(self, *args: Any, **options: Any) -> None:
        job_enqueued.connect(self._warn_about_job)
        try:
            super().handle_database(*args, **options)
        finally:
            job_enqueued.disconnect(self._warn_about_job)

    def _warn_about_job(self, *, job_type: str, **_: Any) -> None:
        self.stderr.write(
            f"Warning: Your email backend enqueued the job {job_type}, so the email is only sent if a worker is "
            "running. Set 'mailer' in PGBROKER['ALERTS'] to send alerts directly, or add a webhook."
        )

    def _check(self, options: Namespace) -> None:
        _require_channels()
        if not are_alerts_enabled():
            raise CommandError(_ALERTS_ARE_OFF)
        deliveries: list[Delivery] = []

        class SingleCheck(Alerter):
            def choose_kinds(self) -> Collection[AlertKind]:
                return get_alert_settings().kinds

            def report_delivery(self, delivery: Delivery) -> None:
                deliveries.append(delivery)

        # A worker that has exited may have left errors that aren't in their groups yet.
        tasks = (ErrorAggregator, QuietStallMonitor, SingleCheck)
        runner = MaintenanceRunner(options.database, tasks, threading.Event(), label="alerts")
        try:
            runner.run_once()
        except psycopg.Error as error:
            raise CommandError(
                f"Could not check database {options.database!r} ({printable_message(error)}). Check that it is running "
                "and migrated, and use the workers' database login."
            ) from error
        self._report(deliveries)

    def _test(self, _options: Namespace) -> None:
        deliveries = [Delivery(channel, describe_test()) for channel in _require_channels()]
        for delivery in deliveries:
            delivery.wait()
        if not are_alerts_enabled():
            self.stderr.write(f"Warning: {_ALERTS_ARE_OFF}")
        self._report(deliveries)

    def _report(self, deliveries: Sequence[Delivery]) -> None:
        failures = []
        for delivery in deliveries:
            if delivery.error is None:
                self.stdout.write(f"Sent to {delivery.channel.label}: {format_subject(delivery.report)}")
            else:
                failures.append(f"Could not send to {delivery.channel.label}. {make_printable(delivery.error)}")
        if failures:
            raise CommandError("\n".join(failures))


def _require_channels() -> list[Channel]:
    if not (channels := list_channels()):
        raise CommandError("Alerts have no recipient. Set ADMINS, or 'recipients' or 'webhooks' in PGBROKER['ALERTS'].")
    return channels
