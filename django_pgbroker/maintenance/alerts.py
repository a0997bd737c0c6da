"""The task that raises alerts and sends them."""

import math
import time
from collections.abc import Callable, Collection, Sequence
from functools import partial

from django_pgbroker import telemetry
from django_pgbroker.domain.alerts.rules import ABOUT_WORKERS, Alert, AlertKind
from django_pgbroker.maintenance.base import MaintenanceTask, TickResult
from django_pgbroker.operations.alerts.channels import (
    Channel,
    Delivery,
    are_alerts_enabled,
    get_alert_settings,
    list_channels,
)
from django_pgbroker.operations.alerts.descriptions import Report, describe_alerts
from django_pgbroker.operations.alerts.detection import raise_alerts
from django_pgbroker.store.alerts import (
    extend_pause,
    is_channel_paused,
    list_unsent_alerts,
    mark_sent,
    offer_channel,
    pause_channel,
    prune_alerts,
    take_over_channel,
)
from django_pgbroker.store.gateway import Gateway
from django_pgbroker.store.maintenance import try_task_lock

#: How long one tick waits for a delivery. The other tasks run between the ticks.
_POLL_SECONDS = 0.005

_PRUNE_INTERVAL_SECONDS = 3_600.0
_FORECAST_INTERVAL_SECONDS = 3_600.0


class Alerter(MaintenanceTask):
    """Check for problems, and send each channel one message with all the alerts that it has not received.

    A tick pauses the channel in its transaction, and starts the delivery after the commit. Later ticks record the
    result. If the delivery fails or the process dies, the alerts stay unsent, and any process retries after the pause.
    The failure may be this host's alone, so each running process that hasn't failed yet tries without waiting.
    """

    name = "alerter"
    interval_seconds = 20
    is_routine = True
    # With alerts off, a tick runs no statement.
    in_transaction = False

    def __init__(self) -> None:
        self._deliveries: dict[Delivery, Sequence[Alert]] = {}
        self.failed_parts: set[str] = set()
        self._pruned_at = -math.inf
        self._forecast_at = -math.inf

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        if self._deliveries:
            return self._finish_deliveries(gateway)
        if not are_alerts_enabled() or not (channels := list_channels()):
            return TickResult(0)
        with gateway.transaction():
            if not try_task_lock(gateway, self.name):
                return TickResult(0, may_be_locked_out=True)
            raised = raise_alerts(gateway, self._take_due_kinds(), [channel.name for channel in channels], batch)
            if raised.has_more:
                return TickResult(raised.alerts, has_more=True)
            claimed = [claim for channel in channels if (claim := self._claim(gateway, channel))]
            if time.monotonic() - self._pruned_at > _PRUNE_INTERVAL_SECONDS:
                self._pruned_at = time.monotonic()
                prune_alerts(gateway)
        for channel, report, alerts in claimed:
            self._deliveries[Delivery(channel, report)] = alerts
        self.is_unfinished = bool(claimed)
        return TickResult(raised.alerts, has_more=bool(claimed))

    def choose_kinds(self) -> Collection[AlertKind]:
        """Leave out the alerts about workers until those have had time to register, also after a database outage."""
        kinds = get_alert_settings().kinds
        return kinds - ABOUT_WORKERS if self.grace.seconds_left else kinds

    def _take_due_kinds(self) -> Collection[AlertKind]:
        if time.monotonic() - self._forecast_at < _FORECAST_INTERVAL_SECONDS:
            return set(self.choose_kinds()) - {AlertKind.LARGE_HISTORY}
        self._forecast_at = time.monotonic()
        return self.choose_kinds()

    def _claim(self, gateway: Gateway, channel: Channel) -> tuple[Channel, Report, list[Alert]] | None:
        if not (alerts := list_unsent_alerts(gateway, channel.name, get_alert_settings().kinds)):
            self.failed_parts.discard(channel.label)
            return None
        is_paused = is_channel_paused(gateway, channel.name)
        may_take_over = self.is_long_running and channel.label not in self.failed_parts
        if is_paused and not (may_take_over and take_over_channel(gateway, channel.name)):
            return None
        report = describe_alerts(gateway, alerts)
        if not report.sections:
            mark_sent(gateway, channel.name, alerts)
            return None
        if not is_paused:
            pause_channel(gateway, channel.name)
        return channel, report, alerts

    def _finish_deliveries(self, gateway: Gateway) -> TickResult:
        reports: list[Callable[[], None]] = []
        for delivery, alerts in list(self._deliveries.items()):
            if delivery.wait(0) and (delivery.error is not None or self._record(gateway, delivery.channel, alerts)):
                if delivery.retry_after:
                    extend_pause(gateway, delivery.channel.name, delivery.retry_after)
                elif delivery.error is None:
                    self.failed_parts.discard(delivery.channel.label)
                else:
                    offer_channel(gateway, delivery.channel.name)
                    self.failed_parts.add(delivery.channel.label)
                del self._deliveries[delivery]
                reports.append(partial(self.report_delivery, delivery))
        self.is_unfinished = bool(self._deliveries)
        if self._deliveries:
            time.sleep(_POLL_SECONDS)
        return TickResult(0, has_more=bool(self._deliveries), reports=tuple(reports))

    def _record(self, gateway: Gateway, channel: Channel, alerts: Sequence[Alert]) -> bool:
        """Mark the alerts as sent. Return ``False`` if another process is changing the alerts right now."""
        with gateway.transaction():
            if is_locked := try_task_lock(gateway, self.name):
                mark_sent(gateway, channel.name, alerts)
        return is_locked

    def report_delivery(self, delivery: Delivery) -> None:
        """A failure is only a warning, because an error could make a log handler send another email."""
        fields = {"channel": delivery.channel.label, "alerts": len(delivery.report.sections) + delivery.report.omitted}
        if delivery.error is None:
            telemetry.info("alert.sent", "Sent alerts.", **fields)
        else:
            telemetry.warning("alert.failed", f"Could not send alerts. Retrying later. {delivery.error}", **fields)
