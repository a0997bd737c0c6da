"""Log events about failures quote the exception, and structlog keeps their sentences."""

import json
import logging
from io import StringIO

import pytest
from cryptography.fernet import Fernet

from django_pgbroker import Retry, telemetry
from django_pgbroker.worker.handlers.context import JobLogger


def sentences(caplog, event):
    return [record.sentence for record in caplog.records if getattr(record, "event", None) == event]


def test_events_quote_a_bounded_escaped_and_redacted_message(declare, run_until_empty, caplog, settings):
    settings.PGBROKER = {**getattr(settings, "PGBROKER", {}), "ENCRYPTION_KEYS": [Fernet.generate_key().decode()]}

    def hook(failure):
        raise KeyError(f"unknown {failure.arguments['card']}")

    @declare(max_attempts=3, sensitive=["card"], on_dead=hook)
    def charge(ctx, card):
        error = ValueError(f"declined {card}\n\x1b[2J" + "x" * 50_000)
        if ctx.attempt == 2:
            raise Retry from error
        raise error

    charge.enqueue(card="4111111111111111")
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        run_until_empty()

    found = sentences(caplog, "job.failed") + sentences(caplog, "job.dead")
    assert len(found) == 3
    for sentence in found:
        assert r"ValueError: declined [redacted]\n\x1b[2J" in sentence
        assert len(sentence) < 1_000
    [sentence] = sentences(caplog, "hook.failed")
    assert "unknown [redacted]" in sentence
    assert "4111111111111111" not in caplog.text


def test_structlog_keeps_the_sentence(caplog, request):
    structlog = pytest.importorskip("structlog")
    handler = logging.StreamHandler(stream := StringIO())
    handler.setFormatter(
        structlog.stdlib.ProcessorFormatter(
            processor=structlog.processors.JSONRenderer(), foreign_pre_chain=[structlog.stdlib.ExtraAdder()]
        )
    )
    job_logger = JobLogger("shop.charge", {"job": 7})
    job_logger.warning("Before structlog")
    telemetry.logger.addHandler(handler)
    request.addfinalizer(lambda: telemetry.logger.removeHandler(handler))

    telemetry.warning("job.failed", "It failed.", job=7)
    job_logger.warning("Charged %s", "ada")
    job_logger.warning("Charged %s", "bob", extra={"event": "shop.charged"})

    entries = [json.loads(line) for line in stream.getvalue().splitlines()]
    assert [(entry["event"], entry.get("sentence"), entry["fields"]) for entry in entries] == [
        ("job.failed", "It failed.", {"job": 7}),
        ("Charged ada", None, {"job": 7}),
        ("shop.charged", "Charged bob", {"job": 7}),
    ]
    assert [logging.Formatter("%(event)s").format(record) for record in caplog.records[:2]] == ["None", "job.failed"]
