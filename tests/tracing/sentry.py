"""Read what Sentry would receive, in the same form for each version of the SDK."""

import json
from typing import Any, NamedTuple

from sentry_sdk.envelope import Envelope


class Span(NamedTuple):
    name: str
    op: str | None
    trace_id: str
    span_id: str
    parent_id: str | None
    is_root: bool
    is_ok: bool


class Received:
    def __init__(self) -> None:
        self.items: list[tuple[str | None, Any]] = []

    def add(self, envelope: Envelope) -> None:
        self.items += [(item.type, json.loads(item.get_bytes())) for item in envelope.items]

    def of_type(self, kind: str) -> list[Any]:
        return [content for each, content in self.items if each == kind]

    @property
    def events(self) -> list[Any]:
        return self.of_type("event")

    @property
    def check_ins(self) -> list[Any]:
        return self.of_type("check_in")

    @property
    def text(self) -> str:
        return json.dumps(self.items)

    def spans(self, op: str | None = None) -> list[Span]:
        found = [_read_streamed(span) for batch in self.of_type("span") for span in batch["items"]]
        for transaction in self.of_type("transaction"):
            found.append(_read_static(transaction["contexts"]["trace"], transaction["transaction"], is_root=True))
            found += [_read_static(span, span["description"], is_root=False) for span in transaction["spans"]]
        return [span for span in found if op in (None, span.op)]


def _read_static(span: Any, name: str, *, is_root: bool) -> Span:
    is_ok = span.get("status") in (None, "ok")
    return Span(name, span["op"], span["trace_id"], span["span_id"], span["parent_span_id"], is_root, is_ok)


def _read_streamed(span: Any) -> Span:
    op, parent = span["attributes"].get("sentry.op", {}).get("value"), span.get("parent_span_id")
    return Span(span["name"], op, span["trace_id"], span["span_id"], parent, span["is_segment"], span["status"] == "ok")


def error_of(event: Any) -> str | None:
    """Return the class name of an event's exception."""
    return event["exception"]["values"][-1]["type"] if "exception" in event else None


def frames_of(event: Any) -> list[Any]:
    return (event.get("exception") or event["threads"])["values"][-1]["stacktrace"]["frames"]


def write_mute(fingerprint: str) -> str:
    """Return SQL that mutes an error, whether or not maintenance has created its group yet."""
    return (
        "insert into pgbroker.error_group (fingerprint, error_class, first_seen_at, last_seen_at, last_job_id,"
        f" muted_at) values ({int(fingerprint, 16)}, 'any', now(), now(), 1, now())"
        " on conflict (fingerprint) do update set muted_at = now() returning 1"
    )
