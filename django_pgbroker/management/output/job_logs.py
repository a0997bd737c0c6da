"""Print the log and the stack of a job."""

from collections.abc import Iterable
from datetime import UTC
from typing import Any

from django.core.management.base import OutputWrapper

from django_pgbroker.domain.text import make_lines_printable, make_printable
from django_pgbroker.management.output.text import format_time
from django_pgbroker.presenters.job_logs import Marker, describe_stack, with_markers


def write_records(out: OutputWrapper, records: Iterable[Any]) -> bool:
    """Print each record as it arrives, and return whether there were any."""
    has_records = False
    for each in with_markers(records):
        has_records = True
        if isinstance(each, Marker):
            out.write(f"--- {each.text}")
        else:
            at = f"{each.logged_at.astimezone(UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3]
            # Indented, so that a message can't pass for another record.
            message = make_lines_printable(each.message).replace("\n", "\n    ")
            out.write(f"{at}Z {make_printable(each.level)} {make_printable(each.source)}: {message}")
        out.flush()
    return has_records


def encode_record(record: Any) -> dict[str, Any]:
    return {
        "attempt": record.attempt,
        "lease_token": record.lease_token,
        "number": record.number,
        "logged_at": record.logged_at,
        "level": record.level,
        "logger": record.source,
        "message": record.message,
    }


def write_stack(out: OutputWrapper, stack: Any) -> None:
    out.write(f"Attempt {stack.attempt} at {format_time(stack.logged_at)}. {describe_stack(stack)}\n\n")
    out.write(make_lines_printable(stack.message))


def encode_stack(stack: Any) -> dict[str, Any]:
    return {
        "attempt": stack.attempt,
        "lease_token": stack.lease_token,
        "taken_at": stack.logged_at,
        "cause": stack.source,
        "text": stack.message,
    }
