"""Settings and publish(), without a broker."""

import subprocess
import sys
import traceback
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import pytest
from asgiref.sync import async_to_sync
from django.core.management import call_command
from django.db import transaction
from django.test import override_settings

from django_pgbroker import (
    ConfigurationError,
    InvalidOption,
    InvalidPayload,
    PayloadTooLarge,
    QueueFull,
    UnknownDestination,
    outbox,
)
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.redaction import REDACTED
from django_pgbroker.registry import registry
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued
from tests.outbox.endpoint import SECRET
from tests.outbox.sending import JOB_TYPE, deliver, dump_tables

pytestmark = pytest.mark.oldest

AMQP = "amqp://user:hunter2@broker.invalid"


@pytest.fixture(autouse=True)
def dummy(configure):
    configure(url="dummy://")


@pytest.mark.parametrize(
    ("entry", "named"),
    [
        (AMQP, "url"),
        ({}, "url"),
        ({"url": "ftp://hunter2"}, "url"),
        ({"url": "amqp://", "queue": "q"}, "url"),
        ({"url": "amqp://user:hunter2/x@broker.invalid", "queue": "q"}, "url"),
        ({"url": "amqp://user:12/hunter2@broker.invalid", "queue": "q"}, "url"),
        ({"url": AMQP}, "queue"),
        ({"url": AMQP, "qeue": "q"}, "queue"),
        ({"url": AMQP, "queue": 1}, "queue"),
        ({"url": AMQP, "queue": "q", "exchange": "x"}, "exchange"),
        ({"url": AMQP, "queue": "q", "routing_key": "x"}, "routing_key"),
        ({"url": AMQP, "queue": "q", "timeout": float("nan")}, "timeout"),
        ({"url": AMQP, "queue": "q", "ssl": {"ca_certs": "x"}}, "ssl"),
        ({"url": f"{AMQP};{AMQP.replace('amqp', 'amqps')}", "queue": "q"}, "url"),
        ({"url": f"{AMQP};amqp://", "queue": "q"}, "url"),
        ({"url": f"{AMQP}/?password=hunter2", "queue": "q"}, "password"),
        ({"url": f"{AMQP}/?ssl=false", "queue": "q"}, "ssl"),
        ({"url": f"{AMQP}/?ssl_cert_reqs=hunter2", "queue": "q"}, "cert_reqs"),
        ({"url": f"{AMQP}/?ssl_check_hostname=hunter2", "queue": "q"}, "check_hostname"),
        ({"url": f"{AMQP}/#hunter2", "queue": "q"}, "url"),
        ({"url": "redis://a.invalid/hunter2", "queue": "q"}, "url"),
        ({"url": "redis://a.invalid?socket_timeout=1", "queue": "q"}, "socket_timeout"),
        ({"url": "sqs://?region=eu-west-1", "queue": "q"}, "region"),
        ({"url": "sqs://a.invalid/1234/orders", "queue": "q"}, "url"),
        ({"url": "kafka://a.invalid;kafka://b.invalid", "topic": "t"}, "url"),
        ({"url": "kafka://a.invalid?security.protocol=SSL", "topic": "t"}, "security.protocol"),
        ({"url": "kafka://a.invalid", "topic": "t", "options": {"sasl.password": "hunter2"}}, "security.protocol"),
        ({"url": "kafka://a.invalid:1,b.invalid:2"}, "topic"),
        ({"url": "kafka://a.invalid", "topic": "t", "options": {"acks": 0}}, "acks"),
        ({"url": "https://a.invalid/hunter2"}, "secret"),
        ({"url": "https://a.invalid", "secret": "hunter2"}, "secret"),
        ({"url": "https://a.invalid/hunter2\n", "secret": SECRET}, "url"),
        ({"url": "https://user:hunter2@a.invalid", "secret": SECRET}, "url"),
        ({"url": "https://a.invalid", "secret": SECRET, "celery": True}, "celery"),
    ],
)
def test_invalid_settings_name_the_option_but_not_its_value(entry, named):
    with pytest.raises(ConfigurationError, match=repr(named)) as raised:
        read_settings({"OUTBOX": {"orders": entry}}, ["default"])
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))


def test_every_credential_is_redacted():
    entry = {
        "url": "rediss://:first@a.invalid;rediss://:sec%6Fnd@b.invalid?ssl_password=third&ssl_ca_certs=ca.pem",
        "queue": "q",
        "options": {"client_key": b"fourth", "credentials": ["fifth"]},
    }
    destination = read_settings({"OUTBOX": {"orders": entry}}, ["default"]).outbox["orders"]
    assert destination.redact("first second third fourth fifth ca.pem").split() == [REDACTED] * 5 + ["ca.pem"]


def test_repr_hides_the_url():
    assert "hunter2" not in repr(read_settings({"OUTBOX": {"orders": {"url": AMQP, "queue": "q"}}}, ["default"]))


@pytest.mark.parametrize(
    ("library", "entry", "extra"),
    [
        ("kombu", {"url": AMQP, "queue": "q"}, "outbox"),
        ("celery", {"url": AMQP, "celery": True}, "celery"),
        ("confluent_kafka", {"url": "kafka://a.invalid", "topic": "t"}, "kafka"),
    ],
)
def test_a_missing_library_names_its_extra(configure, monkeypatch, library, entry, extra):
    monkeypatch.setitem(sys.modules, library, None)
    with pytest.raises(ConfigurationError, match=rf"django-pgbroker\[{extra}\]"):
        configure(**entry)


@pytest.mark.slow
def test_import_needs_neither_apps_nor_client_libraries():
    code = "import sys; from django_pgbroker import outbox; assert 'kombu' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)


def test_job_types_follow_the_settings():
    with override_settings(PGBROKER={}):
        assert not registry.knows(JOB_TYPE)
    assert registry.knows(JOB_TYPE)


def test_unknown_destination():
    with pytest.raises(UnknownDestination, match="'orders'"):
        outbox.publish("order", {})
    with pytest.raises(UnknownDestination) as raised:
        outbox.publish(AMQP, {})
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("value", [Decimal(1), UUID(int=1), datetime(2026, 1, 1, tzinfo=UTC), b"", float("nan")])
def test_payload_must_be_json(value):
    with pytest.raises(InvalidPayload) as raised:
        outbox.publish("orders", {"total": value})
    assert raised.value.path == "payload.total"


@pytest.mark.parametrize("key", ["", "a\0", "x" * 201, True, 1.5, object()])
def test_invalid_key(key):
    with pytest.raises(InvalidOption):
        outbox.publish("orders", {}, key=key)


@pytest.mark.parametrize("payload", ["add", {}, {"task": 1}, {"task": "a", "args": {}}, {"task": "a", "eta": 1}])
def test_invalid_celery_task(configure, payload):
    configure(url="dummy://", celery=True)
    with pytest.raises(InvalidPayload):
        outbox.publish("orders", payload)


def test_message_commits_or_rolls_back_with_the_transaction(db):
    with transaction.atomic():
        outbox.publish("orders", {"order_id": 6})
        transaction.set_rollback(True)
    assert_not_enqueued(JOB_TYPE)

    handle = async_to_sync(outbox.apublish)("orders", {"order_id": 7}, key=7)

    assert_enqueued(JOB_TYPE, payload={"order_id": 7}, key="7")
    assert deliver() == [None]
    assert handle.result() is None


def test_routes_do_not_move_messages(db, settings):
    settings.PGBROKER = {**settings.PGBROKER, "ROUTES": {"*": "default"}, "TENANTS": {"*": {"queue": "default"}}}
    outbox.publish("orders", {})
    assert assert_enqueued(JOB_TYPE)[0].queue == "outbox"


def test_quotas_apply(db, settings):
    settings.PGBROKER = {"OUTBOX": settings.PGBROKER["OUTBOX"], "QUEUES": {"default": {}, "outbox": {"max_pending": 1}}}
    outbox.publish("orders", 1)
    with pytest.raises(QueueFull):
        outbox.publish("orders", 2)


def test_export_and_erasure_find_delivered_and_waiting_messages(broker_database, tmp_path):
    outbox.publish("orders", {"email": "ada@example.com", "note": "first note"}, key="ada@example.com")
    deliver({"email": "bob@example.com"})
    outbox.publish("orders", {"email": "ada@example.com", "note": "second note"}, key="ada@example.com")
    match, file = "--match=payload.email=ada@example.com", tmp_path / "export.jsonl"

    call_command("pgbroker_export", match, f"--output={file}")
    call_command("pgbroker_erase", match, "--yes")

    assert [text in file.read_text() for text in ("first note", "second note", "bob@")] == [True, True, False]
    assert "ada@" not in dump_tables()
    assert "bob@" in dump_tables()


def test_encoding_stops_at_the_size_limit():
    """An encoder that went on would reach the invalid value."""
    with pytest.raises(PayloadTooLarge, match="PAYLOAD_STORAGE"):
        outbox.publish("orders", ["x" * 2**24, object()])
