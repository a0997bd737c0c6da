"""The HTTP API for jobs. ``call()`` checks each response against the OpenAPI file."""

from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from uuid import UUID, uuid4

import pytest
from cryptography.fernet import Fernet
from django.core.checks import run_checks
from django.db import OperationalError, connection
from django.test import Client
from django.urls import resolve
from jsonschema import Draft202012Validator

from django_pgbroker import ConfigurationError, JobHandle, JobState, urls
from django_pgbroker.conf import read_settings
from django_pgbroker.http.jobs import ACTION_KEYS, ENQUEUE_KEYS
from django_pgbroker.http.responses import ERRORS
from django_pgbroker.models import AuditEntry, Job, JobPayload
from django_pgbroker.testing import run_jobs
from tests.http_api.api import OPERATIONS, SPEC, call, configure, enqueue, expand

pytestmark = pytest.mark.django_db

JOB_ROUTES = [("GET", "jobs/{}"), ("GET", "jobs/{}/result"), ("POST", "jobs/{}/cancel"), ("POST", "jobs/{}/retry")]


@dataclass
class Line:
    price: Decimal
    count: int


def try_each_route(job_id, **options):
    return [call(method, path.format(job_id), **options) for method, path in JOB_ROUTES]


def test_openapi_file_matches_the_routes_keys_states_and_error_codes():
    assert {each.name for each in urls.urlpatterns} - {"metrics", "backlog", "health"} == set(OPERATIONS)
    for name, (path, method, _) in OPERATIONS.items():
        assert resolve(f"/pgbroker{path}").url_name == name
        response = call("DELETE", path[1:])
        assert (response.code, response["Allow"]) == ("method_not_allowed", method.upper())
    for name, keys in (("enqueue", ENQUEUE_KEYS), ("cancel", ACTION_KEYS), ("retry", ACTION_KEYS)):
        schema = expand(OPERATIONS[name][2]["requestBody"])["content"]["application/json"]["schema"]
        Draft202012Validator.check_schema(schema)
        assert tuple(schema["properties"]) == keys
    status = OPERATIONS["status"][2]["responses"]["200"]["content"]["application/json"]["schema"]
    assert status["properties"]["state"]["enum"] == [state.label for state in JobState]
    codes = SPEC["components"]["schemas"]["ErrorCode"]["oneOf"]
    assert {each["const"]: int(each["description"][:3]) for each in codes} == {
        code: status for code, (status, _) in ERRORS.items()
    }


def test_enqueue_then_read_status_progress_and_result(add):
    response = call("POST", "enqueue/tests.add", {"arguments": {"left": 2}, "correlation_id": "order-7"})
    job_id = response.json()["id"]
    assert (response.status_code, response["Location"]) == (201, f"/pgbroker/jobs/{job_id}")
    assert Job.objects.get().tenant.name == "acme"
    assert JobPayload.objects.values_list("created_by", "correlation_id").get() == ("service", "order-7")
    assert call("GET", f"jobs/{job_id}").json()["state"] == "pending"
    assert call("GET", f"jobs/{job_id}/result").code == "job_not_finished"

    run_jobs()

    status = call("GET", f"jobs/{job_id}").json()
    assert (status["type"], status["state"], status["is_finished"]) == ("tests.add", "completed", True)
    assert status["progress"] == {"done": 4, "total": 4, "stage": "adding", "percent": 100}
    assert call("GET", f"jobs/{job_id}/result").json()["result"] == 3
    assert call("POST", f"jobs/{job_id}/cancel").code == "job_finished"


def test_cancel_and_retry_are_audited(add):
    job_id = call("POST", "enqueue/tests.add", {"arguments": {"left": 2}, "delay": 600}).json()["id"]
    assert JobHandle(job_id).status() is JobState.SCHEDULED

    assert call("POST", f"jobs/{job_id}/cancel", {"reason": "twice"}).json()["outcome"] == "cancelled"
    assert call("POST", f"jobs/{job_id}/retry", token="acme:ada").json()["outcome"] == "retried"

    assert JobHandle(job_id).status() is JobState.PENDING
    assert call("POST", f"jobs/{job_id}/retry").code == "action_refused"
    assert list(AuditEntry.objects.order_by("id").values_list("action", "actor", "source", "reason")) == [
        ("job.cancel", "service", "http", "twice"),
        ("job.retry", "ada", "http", None),
    ]


def test_everything_is_denied_without_the_setting(add, settings):
    job_id = add.enqueue(1).id
    settings.PGBROKER = {}

    responses = [enqueue("add", {"left": 1}), *try_each_route(job_id, token="default")]

    assert {each.code for each in responses} == {"not_permitted"}


def test_the_hook_decides_for_each_action(add):
    job_id = enqueue("add", {"left": 1}).json()["id"]

    codes = [each.code for each in try_each_route(job_id, token="acme:reader")]

    assert codes == [None, "job_not_finished", "not_permitted", "not_permitted"]
    assert enqueue("add", {"left": 1}, token="acme:reader").code == "not_permitted"


def test_a_job_that_the_caller_cannot_reach_looks_like_a_missing_job(add, declare):
    job_id = enqueue("add", {"left": 1}).json()["id"]
    unlisted = declare("tests.unlisted")(lambda: None).using(tenant="globex").enqueue().id

    for token, code in ((None, "not_permitted"), ("globex", "job_not_found")):
        ids = (job_id, unlisted, 10**9, 2**63, "9" * 5_000, "x", "-1")
        responses = [each for other in ids for each in try_each_route(other, token=token)]
        assert {(each.code, each.content) for each in responses} == {(code, responses[0].content)}
    assert {enqueue(name).code for name in ("unlisted", "missing", "%00")} == {"not_permitted"}
    assert list(Job.objects.values_list("state", flat=True)) == [JobState.PENDING] * 2


@pytest.mark.parametrize("hook", ["async_hook", "coroutine_hook", "true_hook", "raising_hook", "nameless_hook", "nope"])
def test_a_broken_hook_fails_closed_and_is_logged(add, settings, caplog, hook):
    configure(settings, "add", hook=hook)

    response = enqueue("add", {"left": 1})

    assert (response.code, Job.objects.count()) == ("internal_error", 0)
    assert b"hunter2" not in response.content
    assert any(getattr(record, "event", "") == "http.failed" and record.exc_info for record in caplog.records)


@pytest.mark.parametrize(("names", "hook"), [(["add"], "async_hook"), (["add"], "nope"), (["ad"], "authorize")])
def test_system_check_reports_a_bad_hook_or_job_type(add, settings, names, hook):
    assert "django_pgbroker.E001" not in {each.id for each in run_checks()}
    configure(settings, *names, hook=hook)
    assert "django_pgbroker.E001" in {each.id for each in run_checks()}


@pytest.mark.parametrize(
    "value",
    [
        True,
        {"hook": "a.b"},
        {"hook": "a.b", "job_types": "shop.export"},
        {"hook": "a.b", "job_types": [], "hooks": "a.b"},
        {"hook": "a.b", "job_types": ["pgbroker.change_jobs"]},
    ],
)
def test_an_invalid_setting_is_refused(value):
    with pytest.raises(ConfigurationError, match="HTTP"):
        read_settings({"HTTP": value}, ["default"])


@pytest.mark.parametrize("has_middleware", [True, False])
def test_a_session_needs_the_csrf_token(add, admin_user, settings, has_middleware):
    settings.MIDDLEWARE = [each for each in settings.MIDDLEWARE if has_middleware or "csrf" not in each]
    client = Client(enforce_csrf_checks=True)
    client.force_login(admin_user)
    client.cookies["csrftoken"] = "a" * 32
    session = {"client": client, "token": None}

    assert enqueue("add", {"left": 1}, **session).code == "csrf_failed"
    job_id = enqueue("add", {"left": 1}, **session, X_CSRFToken="a" * 32).json()["id"]

    assert [each.code for each in try_each_route(job_id, **session)][::2] == [None, "csrf_failed"]
    assert call("POST", f"jobs/{job_id}/cancel", **session, X_CSRFToken="a" * 32).code is None


def test_a_token_client_passes_login_required_middleware(add, settings):
    settings.MIDDLEWARE = [*settings.MIDDLEWARE, "django.contrib.auth.middleware.LoginRequiredMiddleware"]

    assert enqueue("add", {"left": 1}).status_code == 201


def test_idempotency_keys(add, declare, settings):
    declare("tests.other")(lambda left: None)
    configure(settings, "add", "other")
    first, again = (enqueue("add", {"left": 1}, Idempotency_Key="k") for _ in range(2))

    assert (again.status_code, again.json()) == (200, {"id": first.json()["id"], "is_duplicate": True})
    assert enqueue("add", {"left": 2}, Idempotency_Key="k").code == "idempotency_key_reused"
    for name, token in (("other", "acme"), ("add", "globex"), ("add", "acme:ada")):
        assert enqueue(name, {"left": 2}, token=token, Idempotency_Key="k").status_code == 201
    assert not add.using(idempotency_key="k", tenant="acme").enqueue(1).is_duplicate
    assert {enqueue("add", {"left": 1}, Idempotency_Key=key).code for key in ("", "k" * 201)} == {"invalid_option"}


def test_plain_json_becomes_the_annotated_types(declare, settings):
    configure(settings, "bill")

    @declare()
    def bill(order: UUID, lines: list[Line], tip: Decimal = Decimal(0), codes: list[int] | None = None) -> Line:
        assert type(order) is UUID
        return Line(sum(line.price * line.count for line in lines) + tip, len(lines))

    arguments = {"order": str(uuid4()), "lines": [{"price": "0.10", "count": 3}], "tip": 0.2, "codes": None}
    job_id = enqueue("bill", arguments).json()["id"]
    run_jobs()

    assert call("GET", f"jobs/{job_id}/result").json()["result"] == {"price": "0.50", "count": 1}
    for wrong in (
        {"order": "7"},
        {"tip": None},
        {"tip": "much"},
        {"tip": "NaN"},
        {"lines": [{"price": "Infinity", "count": 3}]},
        {"codes": ["1"]},
        {"lines": [{"price": "1"}]},
        {"lines": [{"price": "1", "count": "3"}]},
    ):
        assert enqueue("bill", arguments | wrong).status_code == 422, wrong


def test_extreme_typed_values_never_cause_a_server_error(declare, settings):
    configure(settings, "extreme")

    @declare(unique=True)
    def extreme(amount: Decimal | None = None, at: datetime | None = None, wait: timedelta | None = None): ...

    for arguments in (
        *({"amount": value} for value in ("1e999999999999", "1e-999999999999", "sNaN", 10**400, "1\0", [])),
        *({"at": value} for value in ("0001-01-01T00:00+14:00", "9999-12-31T23:59-14:00", "9999-12-31T23:59", 0)),
        *({"wait": value} for value in ("P9999999999D", 1e300, "")),
    ):
        assert enqueue("extreme", arguments, Idempotency_Key=str(uuid4())).status_code in (201, 422), arguments


def test_bad_requests_get_json_errors_and_enqueue_nothing(declare, settings):
    declare("tests.any")(lambda **values: None)
    configure(settings, "any")
    settings.DATA_UPLOAD_MAX_MEMORY_SIZE = 500_000
    nested = '{{"arguments": {{"a": {}}}}}'.format
    cases = {
        "invalid_json": [b"", b"{", b"[]", b"\xff", nested("NaN"), nested("9" * 5_000), "[" * 400_000],
        "invalid_option": [
            *({key: "x"} for key in ("tenant", "created_by", "queue", "priority", "using", "depends_on", "\ud800")),
            *({"delay": value} for value in (-1, "1", True, 10**400)),
            {"correlation_id": "a\0"},
        ],
        "invalid_arguments": [{"arguments": {key: {}}} for key in ("ctx", "pgbroker.types", "pgbroker.encrypted")],
        "invalid_payload": [
            {"arguments": []},
            {"arguments": {"a\0": 1}},
            *map(nested, (r'"\u0000"', r'"\ud800"', "1e999", "[" * 900 + "]" * 900)),
        ],
        "payload_too_large": [" " * 500_001],
    }
    for code, bodies in cases.items():
        for body in bodies:
            assert call("POST", "enqueue/tests.any", body).code == code, repr(body)[:80]
    for content_type in ("text/plain", "multipart/form-data", "application/x-www-form-urlencoded"):
        assert call("POST", "enqueue/tests.any", {}, content_type=content_type).code == "unsupported_media_type"
    assert not Job.objects.exists()


def test_sensitive_arguments_and_errors_are_never_sent(declare, settings):
    configure(settings, "charge", ENCRYPTION_KEYS=[Fernet.generate_key().decode()])

    @declare(sensitive=["card"], max_attempts=1)
    def charge(ctx, card: UUID):
        ctx.progress(1, stage=f"charging {card}")
        raise ValueError("hunter2")

    card = str(uuid4())
    job_id = enqueue("charge", {"card": card}).json()["id"]
    assert card not in str(JobPayload.objects.get().arguments)
    run_jobs(raise_errors=False)

    responses = [enqueue("charge", {"card": f"{card}!"}), *try_each_route(job_id)]

    assert [each.code for each in responses[:3]] == ["invalid_arguments", None, "job_failed"]
    for secret in (card, "hunter2", "ValueError"):
        assert secret not in "".join(each.content.decode() for each in responses)


def test_a_result_that_was_not_stored(declare, settings):
    configure(settings, "quiet")
    declare("tests.quiet", store_result=False)(lambda: 1)
    job_id = enqueue("quiet").json()["id"]
    run_jobs()

    assert call("GET", f"jobs/{job_id}/result").code == "result_not_stored"


@pytest.mark.parametrize(
    ("limit", "code"),
    [
        ({"QUEUES": {"default": {"max_pending": 1}}}, "queue_full"),
        ({"TENANTS": {"acme": {"max_pending": 1}}}, "quota_exceeded"),
    ],
)
def test_backpressure_is_429(add, settings, limit, code):
    configure(settings, "add", **limit)

    responses = [enqueue("add", {"left": 1}) for _ in range(2)]

    assert [(each.status_code, each.code) for each in responses] == [(201, None), (429, code)]


@pytest.mark.django_db(transaction=True)
def test_an_outage_is_503_even_with_atomic_requests(add, monkeypatch):
    def refuse():
        raise OperationalError("connection to db.internal refused")

    connection.close()
    with monkeypatch.context() as patch:
        patch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
        patch.setattr(connection, "connect", refuse)
        responses = [enqueue("add", {"left": 1}), *try_each_route(1)]

    assert {(each.status_code, each.code) for each in responses} == {(503, "database_unavailable")}
    assert b"db.internal" not in responses[0].content


def test_inline_mode_runs_the_job_and_refuses_actions(add, settings, django_capture_on_commit_callbacks):
    configure(settings, "add", INLINE=True)
    with django_capture_on_commit_callbacks(execute=True):
        job_id = enqueue("add", {"left": 2}).json()["id"]

    status, result, cancel, retry = try_each_route(job_id)

    assert (status.json()["state"], result.json()["result"]) == ("completed", 3)
    assert (cancel.code, retry.code) == ("not_supported", "not_supported")
    assert call("GET", f"jobs/{job_id}", token="globex").code == "job_not_found"


@pytest.mark.django_db(transaction=True)
def test_a_job_is_committed_even_if_autocommit_is_off(add, monkeypatch):
    connection.close()
    with monkeypatch.context() as patch:
        patch.setitem(connection.settings_dict, "AUTOCOMMIT", False)
        job_id = enqueue("add", {"left": 1}).json()["id"]
        connection.close()

    assert JobHandle(job_id).status() is JobState.PENDING
