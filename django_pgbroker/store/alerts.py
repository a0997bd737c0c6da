"""Store the state of alerts, and track their delivery to each channel."""

import json
from collections.abc import Collection, Iterable
from datetime import datetime

from django_pgbroker.domain.alerts.rules import Alert
from django_pgbroker.store.arrays import array_of_datetimes, array_of_texts
from django_pgbroker.store.gateway import Gateway

#: An alert is forgotten after this long, even if it could not be sent.
KEPT_DAYS = 7

#: The pause after a message or a failed attempt. It also keeps other processes from sending the same alerts.
SHORTEST_PAUSE_SECONDS = 60.0
LONGEST_PAUSE_SECONDS = 900.0

#: A wrong ``Retry-After`` must not silence a channel until its alerts are forgotten.
_MAX_RETRY_AFTER_SECONDS = 86_400.0

#: The maximum number of alerts in one message.
_MAX_UNSENT = 10_000


def list_alerts(gateway: Gateway) -> list[Alert]:
    """Return the stored alerts, except those of error groups."""
    return [Alert(*row) for row in gateway.fetch("list_alerts")]


def save_alerts(gateway: Gateway, alerts: Collection[Alert], now: datetime, channels: Iterable[str]) -> None:
    """Store alerts. Those that were raised at ``now`` become unsent for ``channels``."""
    if alerts:
        rows = json.dumps([each._asdict() for each in alerts], default=datetime.isoformat)
        gateway.execute("save_alerts", {"alerts": rows, "now": now, "channels": array_of_texts(channels)})


def list_unsent_alerts(gateway: Gateway, channel: str, kinds: Iterable[str]) -> list[Alert]:
    """Return the alerts that a channel has not received."""
    params = {"channel": channel, "kinds": array_of_texts(kinds), "days": KEPT_DAYS, "batch": _MAX_UNSENT}
    return [Alert(*row) for row in gateway.fetch("list_unsent_alerts", params)]


def pause_channel(gateway: Gateway, channel: str) -> None:
    params = {"channel": channel, "shortest": SHORTEST_PAUSE_SECONDS, "longest": LONGEST_PAUSE_SECONDS}
    gateway.execute("pause_alert_channel", params)


def extend_pause(gateway: Gateway, channel: str, seconds: float) -> None:
    gateway.execute("extend_alert_pause", {"channel": channel, "seconds": min(seconds, _MAX_RETRY_AFTER_SECONDS)})


def is_channel_paused(gateway: Gateway, channel: str) -> bool:
    return bool(gateway.fetch("find_paused_channel", {"channel": channel}))


def offer_channel(gateway: Gateway, channel: str) -> None:
    gateway.execute("offer_alert_channel", {"channel": channel})


def take_over_channel(gateway: Gateway, channel: str) -> bool:
    """Reserve a paused channel if the last attempt has failed, and return whether it has."""
    return bool(gateway.execute("take_over_alert_channel", {"channel": channel}))


def mark_sent(gateway: Gateway, channel: str, alerts: Collection[Alert]) -> None:
    params = {
        "channel": channel,
        "kinds": array_of_texts(each.kind for each in alerts),
        "subjects": array_of_texts(each.subject for each in alerts),
        "raised_at": array_of_datetimes(each.raised_at for each in alerts),
    }
    gateway.execute("mark_alerts_sent", params)


def prune_alerts(gateway: Gateway) -> None:
    gateway.execute("prune_alerts", {"days": KEPT_DAYS})
