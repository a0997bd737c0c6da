"""The table of events in docs/reference/events.md matches the events and levels that the code logs."""

import ast
import logging
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from django_pgbroker import telemetry

ROOT = Path(__file__).resolve().parents[1]
PAGE = (ROOT / "docs/reference/events.md").read_text()
ROWS = dict(re.findall(r"^\| `([\w.]+)` \| ([^|]+) \|", PAGE.partition("## Log events")[2], re.MULTILINE))
ROUTINE = dict.fromkeys(re.findall(r"`([\w.]+)`", PAGE.partition("These routine events")[2]), "info or debug")
LEVELS = {"debug", "info", "warning", "error"}


def emitted() -> tuple[dict[str, set[str]], list[re.Pattern[str]]]:
    """Return each literal event name in the code with its levels, and patterns for names built by f-strings."""
    events: dict[str, set[str]] = defaultdict(set)
    patterns = []
    for path in (ROOT / "django_pgbroker").rglob("*.py"):
        tree = ast.parse(path.read_text())
        if path.name == "telemetry.py" or "telemetry" not in path.read_text():
            continue
        for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
            parts = [call.func, *call.args[:2]]
            level = {part.attr for part in parts if _is_telemetry(part)} & LEVELS
            for part in parts[1:]:
                if isinstance(part, ast.Constant) and re.fullmatch(r"[a-z_]+\.[a-z_]+", str(part.value)):
                    events[str(part.value)] |= level
                elif isinstance(part, ast.JoinedStr) and level and part is parts[1]:
                    pieces = [re.escape(p.value) if isinstance(p, ast.Constant) else r"\w+" for p in part.values]
                    patterns.append(re.compile("".join(pieces)))
    return events, patterns


def _is_telemetry(part: ast.expr) -> bool:
    return isinstance(part, ast.Attribute) and isinstance(part.value, ast.Name) and part.value.id == "telemetry"


def test_every_logged_event_is_documented_with_its_level():
    events, _ = emitted()

    assert len(events) > 20
    for event, levels in events.items():
        assert event in ROWS | ROUTINE, f"add {event} to docs/reference/events.md"
        assert levels <= set(re.findall(r"\w+", (ROWS | ROUTINE)[event])), event


def test_every_documented_event_is_logged_by_the_code():
    events, patterns = emitted()

    assert list(ROWS) == sorted(ROWS)
    for event in ROWS | ROUTINE:
        assert event in events or any(pattern.fullmatch(event) for pattern in patterns), event


def test_documented_json_formatter_outputs_event_and_fields(
    caplog: pytest.LogCaptureFixture,
) -> None:
    scope: dict[str, type[logging.Formatter]] = {}
    exec(re.findall(r"```python\n(import json.*?)```", (ROOT / "docs/run/metrics.md").read_text(), re.DOTALL)[0], scope)

    with caplog.at_level("INFO", "django_pgbroker"):
        telemetry.info("worker.started", "ready", worker=7)

    line = scope["JsonFormatter"]().format(caplog.records[-1])
    assert '"event": "worker.started", "worker": 7' in line
    assert '"message": "worker.started: ready (worker=7)"' in line


LOG_LINES = """
import logging, django
from django.conf import settings
settings.configure(INSTALLED_APPS=["django_pgbroker"], LOGGING=LOGGING)
django.setup()
from django_pgbroker import telemetry
from django_pgbroker.domain.job_identity import JobIdentity
from django_pgbroker.testing import FakeJobContext
shop = logging.getLogger("shop")
with FakeJobContext(job_type="shop.send_receipt") as ctx:
    shop.info("In a job.")
    shop.info("Other fields.", extra={"fields": ["name"]})
    ctx.logger.info("From the context.")
shop.info("Not in a job.")
telemetry.info("worker.started", "Started.")
telemetry.info("lease.lost", "Lost.", about=JobIdentity(9, "shop.book", *[None] * 5))
"""


def test_documented_log_format_works_for_every_record():
    [recipe] = re.findall(r"^LOGGING = .*?^}", (ROOT / "docs/run/metrics.md").read_text(), re.DOTALL | re.MULTILINE)

    done = subprocess.run(
        [sys.executable, "-c", recipe + LOG_LINES], cwd=ROOT, capture_output=True, text=True, check=False
    )

    assert [line.split()[1:3] for line in done.stderr.splitlines()] == [
        *[["job=1", "type=shop.send_receipt"]] * 3,
        *[["job=-", "type=-"]] * 2,
        ["job=9", "type=shop.book"],
    ], done.stderr
