"""Translated display names for the untranslated labels of states, outcomes and policies."""

from django.utils.translation import pgettext_lazy

_LABELS = {
    # Jobs and executions
    "pending": pgettext_lazy("state", "pending"),
    "running": pgettext_lazy("state", "running"),
    "prefetched": pgettext_lazy("state", "prefetched"),
    "awaiting_recovery": pgettext_lazy("state", "awaiting recovery"),
    "scheduled": pgettext_lazy("state", "scheduled"),
    "blocked": pgettext_lazy("state", "blocked"),
    "parked": pgettext_lazy("state", "parked"),
    "completed": pgettext_lazy("state", "completed"),
    "cancelled": pgettext_lazy("state", "cancelled"),
    "expired": pgettext_lazy("state", "expired"),
    "dead": pgettext_lazy("state", "dead"),
    "released": pgettext_lazy("state", "released"),
    "failed": pgettext_lazy("state", "failed"),
    "timed_out": pgettext_lazy("state", "timed out"),
    "snoozed": pgettext_lazy("state", "snoozed"),
    "lost": pgettext_lazy("state", "lost"),
    "interrupted": pgettext_lazy("state", "interrupted"),
    # Workers, queues, job types and error groups
    "alive": pgettext_lazy("state", "alive"),
    "draining": pgettext_lazy("state", "draining"),
    "stopped": pgettext_lazy("state", "stopped"),
    "active": pgettext_lazy("state", "active"),
    "paused": pgettext_lazy("state", "paused"),
    "no_worker": pgettext_lazy("state", "no worker"),
    "unused": pgettext_lazy("state", "unused"),
    "held_by_breaker": pgettext_lazy("state", "held by breaker"),
    "quarantined": pgettext_lazy("state", "quarantined"),
    "muted": pgettext_lazy("state", "muted"),
    "noted": pgettext_lazy("state", "has note"),
    # Circuit breakers
    "closed": pgettext_lazy("state", "closed"),
    "open": pgettext_lazy("state", "open"),
    "half-open": pgettext_lazy("state", "half-open"),
    # Run groups, dependencies and signals
    "overdue": pgettext_lazy("state", "overdue"),
    "unsealed": pgettext_lazy("state", "unsealed"),
    "waiting": pgettext_lazy("state", "waiting"),
    "satisfied": pgettext_lazy("state", "satisfied"),
    "held": pgettext_lazy("state", "held"),
    "not met": pgettext_lazy("state", "not met"),
    "sent": pgettext_lazy("state", "sent"),
    "not sent": pgettext_lazy("state", "not sent"),
    "awaited": pgettext_lazy("state", "awaited"),
    "finished": pgettext_lazy("state", "finished"),
    "unfinished": pgettext_lazy("state", "unfinished"),
    "ended": pgettext_lazy("state", "ended"),
    # Schedules and occurrences
    "enabled": pgettext_lazy("state", "enabled"),
    "disabled": pgettext_lazy("state", "disabled"),
    "failing": pgettext_lazy("state", "failing"),
    "late": pgettext_lazy("state", "late"),
    "removed": pgettext_lazy("state", "removed"),
    "made": pgettext_lazy("state", "created"),
    "missed": pgettext_lazy("state", "missed"),
    "skipped": pgettext_lazy("state", "skipped"),
    "gone": pgettext_lazy("state", "deleted"),
    # Why an occurrence was created
    "due": pgettext_lazy("occurrence cause", "due"),
    "misfire": pgettext_lazy("occurrence cause", "misfire"),
    "manual": pgettext_lazy("occurrence cause", "manual"),
    "backfill": pgettext_lazy("occurrence cause", "backfill"),
    # What happens to a job when its dependency fails
    "cancel": pgettext_lazy("failure policy", "cancel"),
    "release": pgettext_lazy("failure policy", "release"),
    "hold": pgettext_lazy("failure policy", "hold"),
    # Why a job is parked
    "limit": pgettext_lazy("parked reason", "limit"),
    "rate": pgettext_lazy("parked reason", "rate"),
    "sequence": pgettext_lazy("parked reason", "sequence"),
    "unknown type": pgettext_lazy("parked reason", "unknown job type"),
    "quarantine": pgettext_lazy("parked reason", "quarantine"),
    "breaker": pgettext_lazy("parked reason", "circuit breaker"),
    "chunk": pgettext_lazy("parked reason", "filling a chunk"),
}


def state_label(label: str) -> str:
    """Return the display name of a label in the active language. CSS classes and URLs keep using the label."""
    return str(_LABELS.get(label, label))
