"""Webhooks, and the retry rules that all destinations share."""

import logging
import ssl
import time
import traceback
from decimal import Decimal

import pytest

from django_pgbroker import DeliveryFailed, Discard, MessageRejected, enqueue, outbox, preview_delays, redrive_jobs
from django_pgbroker.outbox.senders.webhook import WebhookSender
from django_pgbroker.registry import registry
from django_pgbroker.testing import assert_enqueued, assert_not_enqueued, run_jobs
from tests.outbox.brokers import create_certificate
from tests.outbox.endpoint import PATH, SECRET, Request, serve
from tests.outbox.sending import JOB_TYPE, deliver, dump_tables, publish

pytestmark = [pytest.mark.oldest, pytest.mark.usefixtures("db", "broker_clock")]


def reply_with_payload(request):
    request.reply(request.payload, {"Location": PATH})


def test_payloads_arrive_signed_and_unchanged_on_one_connection(endpoint):
    payloads = [{"name": 'Zoë "🙂"', "big": 10**30, "small": 1e-9}, [1], "text", None, {"pgbroker.types": "x"}]
    ids = [publish(payload, key="a") for payload in payloads]

    assert deliver() == [None] * 5
    assert (endpoint.payloads, endpoint.ids, len(endpoint.clients)) == (payloads, ids, 1)


def test_each_message_has_its_own_outcome_and_redirects_fail(endpoint):
    endpoint.respond = reply_with_payload
    assert deliver(500, 204, 307, 422, 401, 200) == [
        DeliveryFailed,
        None,
        DeliveryFailed,
        Discard,
        DeliveryFailed,
        None,
    ]
    assert len(endpoint.payloads) == 6


def test_client_error_rejects_message_unless_it_concerns_endpoint(endpoint):
    endpoint.respond = reply_with_payload
    assert deliver(400, 404, 409, 410, 429) == [MessageRejected] * 3 + [DeliveryFailed] * 2
    assert len(assert_enqueued(JOB_TYPE)) == 5


def test_failed_message_blocks_only_its_key_and_keeps_its_id(endpoint, broker_clock, settings):
    destinations = {**settings.PGBROKER["OUTBOX"], "other": endpoint.options}
    settings.PGBROKER = {"OUTBOX": destinations, "RETRY_ON": [KeyError], "NO_RETRY_ON": [Exception]}
    endpoint.respond = reply_with_payload
    ids = [publish(500, "a"), publish(200, "a")]
    publish(201, "b")
    outbox.publish("other", 202, key="a")
    deliver()
    assert sorted(endpoint.payloads) == [201, 202, 500]

    endpoint.respond = Request.reply
    broker_clock.advance(2)
    deliver()
    assert endpoint.ids[3:] == ids


def test_a_dead_letter_releases_its_key_and_can_be_redriven(endpoint):
    endpoint.respond = reply_with_payload
    dead = outbox.publish("orders", 422, key="a")
    publish(200, "a")
    assert deliver() == [Discard, None]

    endpoint.respond = Request.reply
    redrive_jobs([dead.id], actor="test")
    assert deliver() == [None]
    assert endpoint.ids[0] == endpoint.ids[2]


def test_retries_outlast_a_day(endpoint):
    job_type = registry.get(JOB_TYPE)
    delays = preview_delays(job_type.retry_policy, job_type.max_attempts)
    assert sum((each.min_seconds + each.max_seconds) / 2 for each in delays) > 30 * 3600


def test_retry_after(endpoint, broker_clock):
    endpoint.respond = lambda request: request.reply(429, {"Retry-After": "1000"})
    deliver(1)
    broker_clock.advance(999)
    assert deliver() == []
    broker_clock.advance(102)
    assert deliver() == [DeliveryFailed]


def test_an_idle_disconnect_costs_no_attempt(endpoint):
    def reply_and_close(request):
        request.reply()
        request.close_connection = True

    endpoint.respond = reply_and_close
    assert deliver(1) + deliver(2) == [None, None]


def test_an_endless_response_is_not_read(endpoint):
    def flood(request):
        request.reply(200, {"Content-Length": str(10**15)})
        while True:
            request.wfile.write(bytes(65_536))

    endpoint.respond = flood
    assert deliver(1, 2) == [None, None]


def test_a_slow_response_fails_one_message_and_postpones_the_rest(endpoint, configure, broker_clock):
    def drip(request):
        while True:
            request.wfile.write(b"H")
            time.sleep(0.1)

    configure(**endpoint.options, timeout=1)
    endpoint.respond = drip
    assert deliver(1, 2, 3).count(DeliveryFailed) == 1
    assert len(assert_enqueued(JOB_TYPE)) == 3

    configure(**endpoint.options)
    endpoint.respond = Request.reply
    broker_clock.advance(5)
    assert deliver() == [None] * 3
    assert_not_enqueued()


@pytest.mark.parametrize("source", ["server", "library"])
def test_errors_do_not_expose_the_url_or_secret(endpoint, caplog, monkeypatch, source):
    def fail(_):
        raise OSError(f"{endpoint.options} {PATH}")

    caplog.set_level(logging.DEBUG, "django_pgbroker")
    endpoint.respond = lambda request: request.wfile.write(b"unknown token hunter2\r\n")
    if source == "library":
        monkeypatch.setattr(WebhookSender, "open", fail)

    assert deliver(1) == [DeliveryFailed]

    recorded = dump_tables() + caplog.text
    assert [text in recorded for text in ("DeliveryFailed", "hunter2", SECRET)] == [True, False, False]


@pytest.mark.slow
def test_https_verifies_the_certificate(configure, tmp_path, monkeypatch):
    certificate, key = create_certificate(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with serve(context) as endpoint:
        configure(**endpoint.options)
        assert deliver(1) == [DeliveryFailed]
        monkeypatch.setenv("SSL_CERT_FILE", certificate)
        configure(**endpoint.options)
        assert deliver(2) == [None]


def test_informational_responses_are_skipped(endpoint):
    def hint_and_reply(request):
        request.wfile.write(b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n")
        request.reply(request.payload)

    endpoint.respond = hint_and_reply
    assert deliver(200, 500, 204) == [None, DeliveryFailed, None]
    assert len(endpoint.clients) == 1


@pytest.mark.slow
def test_413_before_body_is_sent_discards_message(endpoint, settings, monkeypatch):
    def refuse(request):
        request.reply(413)
        request.close_connection = True

    settings.PGBROKER = {**settings.PGBROKER, "PAYLOAD_LIMIT_BYTES": 16_000_000}
    monkeypatch.setattr(Request, "do_POST", refuse)
    # More than the socket buffers hold.
    assert deliver("x" * 8_000_000) == [Discard]


@pytest.mark.parametrize("damage", [{"message_id": "a\nb"}, {"message_id": "é"}, {"payload": Decimal(1)}])
def test_a_stored_message_that_cannot_be_sent_fails_alone(endpoint, damage):
    enqueue(JOB_TYPE, {"message_id": "1", "payload": 1} | damage)
    assert deliver({"order_id": 7}) == [Discard, None]
    assert endpoint.payloads == [{"order_id": 7}]


def test_interrupted_delivery_traceback_contains_no_secrets(endpoint, monkeypatch):
    def interrupt(*_):
        raise SystemExit

    monkeypatch.setattr("http.client.HTTPConnection.putrequest", interrupt)
    publish(1)
    [attempt] = run_jobs(raise_errors=False)

    frames = traceback.walk_tb(attempt.error.__traceback__)
    assert "hunter2" not in str([frame.f_locals for frame, _ in frames])
