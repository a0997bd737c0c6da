"""With default settings and no encryption key, a credential is only shown to a user who reveals it."""

import asyncio
import gc
import json
import logging
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from html import unescape
from io import StringIO
from threading import Thread
from types import ModuleType
from uuid import UUID

import pytest
import sentry_sdk
from celery import chain, chord, group
from celery.app import trace
from django.contrib.auth.models import Permission, User
from django.core import mail
from django.test import Client
from django.utils.log import AdminEmailHandler
from sentry_sdk.integrations.logging import BreadcrumbHandler, EventHandler
from sentry_sdk.integrations.threading import ThreadingIntegration
from sentry_sdk.scope import use_isolation_scope

import django_pgbroker as broker
from django_pgbroker import Concurrency, JobLogHandler, current_job, job, outbox
from django_pgbroker.admin.actions.confirmation import CONFIRMED
from django_pgbroker.backend.handler import report_failure
from django_pgbroker.contrib.sentry import integration, spans
from django_pgbroker.domain.credentials import find_credentials, hide_in_repr, keep_credentials
from django_pgbroker.domain.errors import PgbrokerError
from django_pgbroker.models import ArchivedJob, AuditEntry, ErrorGroup, Execution, Job, JobLog, JobPayload, Limit
from django_pgbroker.operations.actions.reveal import reveal_job
from django_pgbroker.runtime import hidden_arguments
from django_pgbroker.runtime.hidden_arguments import keep_hidden
from django_pgbroker.runtime.signal_sender import flush_signals
from django_pgbroker.signals import job_cancelled, job_dead
from django_pgbroker.testing import run_jobs
from tests.admin.pages import MODELS, detail_url, list_url
from tests.alerts.conftest import site
from tests.celery_broker.conftest import app
from tests.celery_broker.helpers import declare, job_of
from tests.django_tasks_backend import api
from tests.maintenance.connections import gateway, rows
from tests.maintenance.test_error_groups import aggregate
from tests.management.commands import jobs
from tests.sensitive_arguments.keys import MARKER, OLD
from tests.sensitive_arguments.leaks import command
from tests.tracing.sentry import Received, error_of, frames_of
from tests.worker.workers import QUICK

__all__ = ["app", "gateway", "rows", "site"]

pytestmark = pytest.mark.usefixtures("broker_database")

ADMIN = "/admin/django_pgbroker/"
SUBMIT = {CONFIRMED: "1", "reason": "ticket"}

logger = logging.getLogger("shop")


@dataclass
class Server:
    host: str
    password: str
    port: int = 25


def leak(value):
    """Repeat a secret in log lines, in the variables of frames, and in chained and grouped exceptions."""
    current_job().logger.info("using %s", value)
    logger.warning("a library uses %r", value)
    logger.error("an error without an exception")
    try:
        try:
            raise ConnectionError("no secret in this message")
        except ConnectionError as error:
            logger.exception("handled")
            raise ExceptionGroup("both", [KeyError(value), error]) from None
    except ExceptionGroup as errors:
        raise ValueError(f"refused {value}") from errors


def sign_in(user, password):
    leak(password)


class Sentry(Received, sentry_sdk.Transport):
    def __init__(self):
        Received.__init__(self)
        sentry_sdk.Transport.__init__(self)

    def capture_envelope(self, envelope):
        self.add(envelope)


@pytest.fixture(autouse=True)
def default_settings(configure, settings):
    settings.PGBROKER = {**QUICK}


@pytest.fixture
def sentry(monkeypatch, caplog):
    """Only Sentry's logging handlers, without its scrubber for well-known names, and Django's error emails."""
    caplog.set_level(logging.INFO)
    client = sentry_sdk.Client("http://key@127.0.0.1/1", transport=(received := Sentry()), default_integrations=False)
    client.options["event_scrubber"] = None
    handlers = [BreadcrumbHandler(), EventHandler(logging.ERROR), AdminEmailHandler(include_html=True), JobLogHandler()]
    handlers[2].setLevel(logging.ERROR)
    for each in handlers:
        logging.root.addHandler(each)
    sentry_sdk.get_global_scope().set_client(client)
    yield received
    sentry_sdk.get_global_scope().set_client(None)
    sentry_sdk.get_isolation_scope().clear_breadcrumbs()
    for each in handlers:
        logging.root.removeHandler(each)


@pytest.fixture
def django_task(settings):
    settings.TASKS = {"default": {"BACKEND": api.BROKER, "OPTIONS": {"JOB_OPTIONS": {"*": {"max_attempts": 1}}}}}
    yield api.task(sign_in)
    flush_signals(30)
    job_dead.disconnect(report_failure)
    job_cancelled.disconnect(report_failure)


@pytest.fixture
def viewer():
    """A user with every permission but the one to reveal."""
    user, client = User.objects.create_user("viewer", is_staff=True), Client()
    user.user_permissions.set(Permission.objects.exclude(codename="reveal_job"))
    client.force_login(user)
    return client


def search(text):
    """Search jobs in every state."""
    return {each["id"] for each in jobs("list", "--search", text, "--json").json["jobs"]}


def form_of(client, page):
    return {field.name: field.value() for field in client.post(page).context["form"] if field.value()}


@pytest.mark.slow
def test_a_secret_reaches_no_page_search_log_alert_metric_or_error_tracker(  # noqa: PLR0915, PLR0917
    app, site, settings, django_task, sentry, viewer, admin_client, run_until_empty, caplog, gateway
):
    site.configure({"ENCRYPTION_KEYS": [OLD], "METRICS_TOKEN": "t" * 32})
    app.conf.accept_content = ["json", "pickle"]

    @job("shop.declared", sensitive=["card"], max_attempts=1)
    def declared(user: str, card: str):
        leak(card)

    @job("shop.named", max_attempts=1, concurrency=Concurrency(1, key="{api_key}"), sequence_key="{api_key}")
    def named(user: str, api_key: str):
        leak(api_key)

    @job("shop.nested", max_attempts=1)
    async def nested(user: str, config: dict):
        leak(config["accounts"][0].pop("Authorization")["value"])

    @job("shop.record", max_attempts=1)
    def record(user: str, server: Server):
        leak(server.password)

    @job("shop.keywords", max_attempts=1)
    def keywords(user: str, **options):
        leak(options["client_secret"])

    @job("shop.returned")
    def returned(ctx, user: str, token: str):
        return ctx.run_step("echo", lambda: {"echo": token})

    celery_task = app.task(name="shop.sign_in", shared=False)(sign_in)

    @app.task(name="shop.connect", shared=False)
    def connect(user, config=None):
        leak(config["password"] if config else "nothing")

    @app.task(name="shop.retried", bind=True, max_retries=1, shared=False)
    def retried(self, user, password):
        raise self.retry(countdown=0, exc=ValueError(password), args=[f"{user}!", password])

    @app.task(name="shop.charge", bind=True, shared=False)
    def charge(self, user, card, retry=None):
        if retry is not None and not self.request.retries:
            raise self.retry(countdown=0, exc=ValueError(card), **retry)
        leak(card)

    def enqueue_each(delay):
        later = {"countdown": delay}
        arguments = [
            (declared, {"card": MARKER}),
            (named, {"api_key": MARKER}),
            (nested, {"config": {"accounts": [{"Authorization": {"value": MARKER}}]}}),
            (record, {"server": Server("mail", MARKER)}),
            (keywords, {"client_secret": MARKER}),
            (returned, {"token": MARKER}),
        ]
        masked = {"argsrepr": "('alice', '<card>')", **later}
        results = [
            charge.apply_async(["alice", MARKER], **masked),
            charge.apply_async(["alice"], {"card": MARKER}, kwargsrepr="{'card': '***'}", **later),
            charge.apply_async(["alice", MARKER], {"retry": {}}, **masked),
            chain(connect.s("alice").set(**later), charge.si("alice", MARKER).set(**masked)).delay().parent,
            celery_task.apply_async(["alice"], {"password": MARKER}, **later),
            celery_task.apply_async(["alice", MARKER], **later),
            celery_task.apply_async(["alice", MARKER], serializer="pickle", **later),
            celery_task.apply_async(["alice"], {"password": MARKER}, compression="gzip", **later),
            connect.apply_async(["alice", {"password": MARKER, "note": "x" * 2000}], **later),
            retried.apply_async(["alice", MARKER], **later),
            chain(connect.s("alice").set(**later), celery_task.s(MARKER)).delay().parent,
            chain(connect.s("alice").set(**later), connect.s(config={"password": MARKER})).delay().parent,
        ]
        ids = [each.using(delay=delay).enqueue(user="alice", **values).id for each, values in arguments]
        return ids + [job_of(each).id for each in results]

    ran = enqueue_each(0)
    django_task.enqueue("alice", MARKER)
    charge.apply_async(["alice", MARKER], {"retry": {"priority": 3}}, argsrepr="(hidden)")  # The retry is a new job.
    charge.apply_async(["alice", MARKER], serializer="pickle", argsrepr="(hidden)")
    definition = {"job": "shop.record", "arguments": {"user": "a", "server": vars(Server("m", MARKER))}, "every": 86400}
    schedule = broker.create_schedule("nightly", definition, actor="ops")
    run_until_empty()
    assert flush_signals(30)
    waiting = enqueue_each(900)
    broker.edit_job(waiting[4], {"user": "bob", "client_secret": MARKER}, actor="ops")
    aggregate(gateway)
    ids = [*ArchivedJob.objects.values_list("pk", flat=True), *waiting]
    assert (len(ids), ArchivedJob.objects.filter(error_message="refused [redacted]").count()) == (2 * len(ran) + 4, 16)

    # Pages and commands
    pages = [ADMIN, *map(list_url, MODELS), detail_url("schedule", schedule)]
    pages += [detail_url("job", pk) for pk in ids]
    pages += [detail_url("execution", f"{each.job_id}-{each.lease_token}") for each in Execution.objects.all()]
    for model in (AuditEntry, ErrorGroup, Limit):
        found = model.objects.values_list("pk", flat=True)
        assert found
        pages += [detail_url(model.__name__.lower(), pk) for pk in found]
    responses = {page: viewer.get(page, follow=True) for page in pages}
    forms = [f"job/{pk}/{action}/" for pk in waiting for action in ("edit", "clone")] + [f"schedule/{schedule}/edit/"]
    responses |= {form: viewer.post(ADMIN + form, follow=True) for form in forms}
    responses["metrics"] = viewer.get("/pgbroker/metrics", headers={"Authorization": f"Bearer {'t' * 32}"})
    assert [page for page, response in responses.items() if response.status_code != 200] == []
    shown = {page: response.text for page, response in responses.items()}
    commands = [("jobs", action, pk) for pk in ids for action in ("show", "logs")]
    commands += [(name, "list") for name in ("jobs", "schedules", "errors", "limits")] + [("audit",), ("status",)]
    commands += [("schedules", "show", "nightly"), ("limits", "show", Limit.objects.get().name)]
    shown |= {(*each, *flags): command(*each, *flags) for each in commands for flags in ([], ["--json"])}

    # Alerts, error emails, logs and Sentry
    assert site.check()
    shown |= {
        ("mail", i): f"{each.subject}{each.body}{vars(each).get('alternatives')}" for i, each in enumerate(mail.outbox)
    }
    shown |= {("log", i): f"{vars(each)}{logging.Formatter().format(each)}" for i, each in enumerate(caplog.records)}
    shown |= {("sentry", i): json.dumps(each) for i, each in enumerate(sentry.items)}
    shown["job logs"] = str(list(JobLog.objects.values_list("message", flat=True)))
    shown["errors"] = str(list(Execution.objects.values()))
    assert {"using [redacted]", "a library uses '[redacted]'"} <= {*JobLog.objects.values_list("message", flat=True)}
    assert {"ValueError", "ConnectionError", "JobFailed"} <= set(map(error_of, sentry.events))
    assert "leak" in {frames_of(each)[-1]["function"] for each in sentry.events if error_of(each) == "ValueError"}
    assert {name: re.search(f".{{0,200}}{MARKER}", text)[0] for name, text in shown.items() if MARKER in text} == {}

    # Search
    keys = ("card", "api_key", "password", "server.password", "config.accounts.Authorization.value", "client_secret")
    for text in (MARKER, MARKER[:8], f'\'"password": "{MARKER[:3]}\'', *(f"{key}={MARKER}" for key in keys)):
        assert search(text) == set(), text
        assert not viewer.get(list_url("job"), {"q": text}).context["cl"].result_list
    assert search("alice") >= {*waiting[:4], *waiting[6:10], waiting[-1]}
    assert search("server.host=mail") == {ran[3], waiting[3]}

    # Reveal
    assert viewer.post(f"{ADMIN}job/{waiting[0]}/reveal/", SUBMIT).status_code == 403
    for pk in waiting:
        assert f"job/{pk}/reveal/" in admin_client.get(detail_url("job", pk)).text
        assert MARKER in admin_client.post(f"{ADMIN}job/{pk}/reveal/", SUBMIT).text
    assert AuditEntry.objects.filter(action="job.reveal").count() == len(waiting)
    assert MARKER not in str(list(AuditEntry.objects.values()))


@pytest.mark.parametrize(
    ("name", "value", "is_hidden"),
    [
        *((name, "x", True) for name in ("password", "DB_PASSWORD", "token", "**token", "X-Api-Key", "access_token")),
        *((name, "x", False) for name in ("author_id", "object_key", "page_token", "secret_id", "key", "tokens")),
        ("password", 1234, True),
        ("credentials", {"user": "x"}, True),
        ("reset_password", True, False),
        ("password", None, False),
    ],
)
def test_python_and_the_search_hide_the_same_names(name, value, is_hidden):
    handle = job("shop.any")(lambda data: None).enqueue({"deep": [{name: value}]})
    text = "x" if isinstance(value, str | dict) else json.dumps(value)

    assert bool(list(find_credentials({name: value}))) is is_hidden
    assert search(text) == (set() if is_hidden else {handle.id})
    assert search(f"data.deep.{name}={text}") == (set() if is_hidden else {handle.id})


def test_forms_and_edits_keep_the_values(admin_client, seen):
    @job("shop.mail")
    def send(server: Server, password: str, extra: dict, reset_password=False, **options):
        seen.append((server, password, extra, reset_password, options))

    extra = {"price": Decimal("1.50"), "api_key": UUID(int=7)}
    pk = send.enqueue(Server("old", MARKER), MARKER, extra, reset_password=True, token=MARKER).id
    page = f"{ADMIN}job/{pk}/"
    form = form_of(admin_client, f"{page}edit/")
    assert MARKER not in str(form)
    invalid = admin_client.post(
        f"{page}edit/", {**form, **SUBMIT, "argument.server": form["argument.server"].replace("25", "[]")}
    )
    assert (invalid.status_code, MARKER in invalid.text) == (200, False)
    form["argument.server"] = form["argument.server"].replace("old", "new")
    for action in ("edit", "clone"):
        assert admin_client.post(f"{page}{action}/", {**form, **SUBMIT}).status_code == 302
    shown = json.loads(command("jobs", "show", pk, "--json"))["arguments"]
    broker.clone_job(pk, arguments={**shown, "server": {**shown["server"], "host": "api"}}, actor="ops")
    run_jobs()

    assert seen == [(Server(host, MARKER), MARKER, extra, True, {"token": MARKER}) for host in ("new", "new", "api")]


def test_a_clone_of_a_celery_task_keeps_the_values(app, admin_client, seen):
    @app.task(name="shop.sign_in", shared=False)
    def task(user, password):
        seen.append(password)

    page = f"{ADMIN}job/{job_of(task.delay('alice', MARKER)).id}/"
    assert 'sign_in("alice", "[redacted]")' in unescape(admin_client.get(f"{page}change/").text)
    assert 'sign_in("alice", "[redacted]")' in unescape(admin_client.get(list_url("job")).text)
    assert admin_client.post(f"{page}clone/", {**form_of(admin_client, f"{page}clone/"), **SUBMIT}).status_code == 302

    assert len({each.arguments["body"] for each in JobPayload.objects.all()}) == 1


def test_the_schedule_form_keeps_the_values(admin_client, seen):
    job("shop.mail")(lambda config, token: seen.append((config, token)))
    arguments = {"config": {"host": "old", "password": MARKER}, "token": MARKER}
    pk = broker.create_schedule("nightly", {"job": "shop.mail", "arguments": arguments, "every": 86400}, actor="ops")
    form = form_of(admin_client, page := f"{ADMIN}schedule/{pk}/edit/")
    form["argument.config"] = form["argument.config"].replace("old", "new")

    assert admin_client.post(page, {**form, **SUBMIT}).status_code == 302
    broker.run_schedule_now("nightly", actor="ops")
    run_jobs()
    assert seen == [({"host": "new", "password": MARKER}, MARKER)]


@pytest.mark.parametrize("data", [{"other": {"password": "[redacted]"}}, {"token": "[redacted]"}])
def test_a_placeholder_without_a_stored_value_is_refused(data):
    pk = job("shop.any")(lambda data: None).enqueue({"password": MARKER}).id

    with pytest.raises(PgbrokerError, match="no stored value"):
        broker.edit_job(pk, {"data": data}, actor="ops")


def test_an_item_that_moves_in_a_list_takes_its_credential_along():
    first, second = ({"host": host, "password": f"of {host}"} for host in "ab")
    shown = [{**each, "password": "[redacted]"} for each in (first, second)]

    assert keep_credentials(shown[::-1], [first, second]) == [second, first]
    assert keep_credentials(shown[1:], [first, second]) == [second]
    assert keep_credentials([shown[0], {**shown[1], "host": "c"}], [first, second]) == [first, {**second, "host": "c"}]


def test_an_error_about_an_entered_value_does_not_quote_it():
    @job("shop.mail")
    def send(api_key: int, config: dict[str, int]): ...

    pk = send.enqueue(1, {}).id
    for arguments in ({"api_key": MARKER, "config": {}}, {"api_key": 1, "config": {"password": MARKER}}):
        with pytest.raises(PgbrokerError) as caught:
            broker.edit_job(pk, arguments, actor="ops", source="command")
        assert MARKER not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        "{'password': 'it\\'s S3CRET', 'to': 1}",
        "{'credentials': {'user': 'S3CRET'}}",
        "{'note': 'a', 'token': 'S3CRET...",
        "(Server(host='a', password='S3CRET'),)",
        "{'secret': b'S3CRET', 'api_key': Decimal('S3CRET')}",
    ],
)
def test_a_repr_is_hidden_without_its_values(text):
    assert "S3CRET" not in hide_in_repr(text)


def test_a_job_is_shown_without_what_an_earlier_release_stored(admin_client, rows, run_until_empty):
    @job("shop.old", max_attempts=1)
    def old(pin):
        leak(pin)

    pk = old.enqueue(MARKER).id
    run_until_empty()
    assert MARKER in command("jobs", "logs", pk)
    rows.run("update pgbroker.archived_job set arguments = %s::jsonb", json.dumps({"password": MARKER}))

    pages = [detail_url("job", pk), detail_url("execution", f"{pk}-{Execution.objects.get().lease_token}")]
    shown = [admin_client.get(each, follow=True).text for each in pages]
    for text in (*shown, command("jobs", "show", pk), command("jobs", "logs", pk)):
        assert ("[redacted]" in text, MARKER in text) == (True, False)


def test_arguments_in_a_file_are_redacted(configure):
    configure(PAYLOAD_STORAGE="payloads", PAYLOAD_LIMIT_BYTES=1000)
    job("shop.large", max_attempts=1)(lambda config: leak(config["password"])).enqueue({"password": MARKER * 200})
    run_jobs(raise_errors=False)

    assert ArchivedJob.objects.get().error_message == "refused [redacted]"


def test_a_job_that_succeeds_silently_is_not_searched_for_secrets(run_until_empty, monkeypatch, seen):
    monkeypatch.setattr(hidden_arguments, "find_hidden", lambda *args: seen.append(args) or ())
    job("shop.quiet")(lambda password: "done").enqueue(MARKER)
    run_until_empty()

    assert (seen, Job.objects.count()) == ([], 0)


def test_a_job_without_secrets_keeps_its_exception_and_variables(sentry):
    @job("shop.plain", max_attempts=1)
    def plain(order_id):
        raise ValueError

    plain.enqueue(7)
    run_jobs(raise_errors=False)

    assert "order_id" in frames_of(sentry.events[0])[-1]["vars"]


@pytest.mark.parametrize(
    "send",
    [
        lambda first, step, only: first.apply_async(link=step.s(MARKER)),
        lambda first, step, only: first.apply_async(link=step.si("alice", MARKER)),
        lambda first, step, only: first.apply_async(link_error=only.si(MARKER)),
        lambda first, step, only: chain(first.s(), group(step.s(MARKER), step.s(password=MARKER))).delay(),
        lambda first, step, only: chord([first.s(), first.s()], step.s(MARKER)).delay(),
        lambda first, step, only: chain(first.s(), chord([step.s(MARKER)], step.s(MARKER))).delay(),
        lambda first, step, only: first.delay(callback=only.si(MARKER)),
        lambda first, step, only: first.apply_async(link=only.si(MARKER), serializer="pickle"),
        lambda first, step, only: only.map([MARKER]).delay(),
        lambda first, step, only: step.starmap([("alice", MARKER)]).delay(),
        lambda first, step, only: step.chunks([("alice", MARKER)], 1).delay(),
        lambda first, step, only: step.delay("a" * 1010, MARKER * 5),
        lambda first, step, only: step.delay({1: UUID(int=1)}, password=f"it's\\ {MARKER}\n\"ü"),
        lambda first, step, only: step.apply_async(("alice", MARKER), argsrepr="(1, 2)"),
        lambda first, step, only: step.apply_async(("alice", MARKER), serializer="pickle", argsrepr="(hidden)"),
        lambda first, step, only: first.apply_async(headers={"Authorization": MARKER}),
        lambda first, step, only: first.app.send_task("other.task", [{"credentials": {"a": [MARKER]}}], {"b": 1}),
        lambda first, step, only: first.app.send_task("other.task", [Server("mail", MARKER)], serializer="pickle"),
    ],
)
def test_each_part_of_a_celery_message_is_hidden(app, admin_client, send):
    app.conf.accept_content = ["json", "pickle"]
    first = declare(app, name="shop.first")(lambda callback=None: None)
    step = declare(app, name="shop:step")(lambda user, password: None)
    send(first, step, declare(app, name="shop.only")(lambda token: None))
    ids = Job.objects.values_list("pk", flat=True)

    shown = [admin_client.get(page).text for page in (list_url("job"), *(detail_url("job", pk) for pk in ids))]
    stored = [jobs("show", str(pk), "--json").json["arguments"] for pk in ids]
    assert MARKER[:4] not in str([shown, stored])
    assert all(each["body"].startswith("[") for each in stored), "no encoded body is shown"
    assert search(MARKER[:4]) == set()
    assert all(f"job/{pk}/reveal/" in page for pk, page in zip(ids, shown[1:], strict=True))
    assert all(reveal_job(pk, actor="ops", reason="ticket") for pk in ids)


@pytest.mark.parametrize(
    "send",
    [
        lambda first, step: step.delay("alice", MARKER),
        lambda first, step: step.delay("alice", password=MARKER),
        lambda first, step: first.apply_async([MARKER], argsrepr="(hidden)"),
        lambda first, step: first.apply_async(link=step.s(MARKER)),
        lambda first, step: first.apply_async(headers={"Authorization": MARKER}),
        lambda first, step: step.apply_async(["alice", MARKER], compression="gzip"),
        lambda first, step: first.apply_async(link=step.s(MARKER), serializer="pickle"),
        lambda first, step: outbox.publish("relay", {"task": step.name, "args": ["alice", MARKER]}),
        lambda first, step: outbox.publish(
            "relay", {"task": first.name, "kwargs": json.loads(json.dumps({"b": step.s(MARKER)}))}
        ),
    ],
)
def test_a_celery_task_in_the_outbox_is_hidden(app, admin_client, configure, send):
    configure(OUTBOX={"relay": {"url": "redis://127.0.0.1:1", "celery": True}}, CELERY_BROKERS={"*": "relay"})
    app.conf.accept_content = ["json", "pickle"]
    first = declare(app, name="shop.first")(lambda callback=None: None)
    sent = send(first, declare(app, name="shop.step")(lambda user, password: None))
    pk, stored = JobPayload.objects.values_list("pk", "arguments").get()

    shown = [admin_client.get(page).text for page in (list_url("job"), detail_url("job", pk))]
    shown += [arguments := jobs("show", str(pk), "--json").json["arguments"]]
    assert (
        MARKER[:4] in str(shown),
        '"base64' in str(shown),
    ) == (False, False)
    assert (search(MARKER[:4]), search(stored["payload"]["task"])) == (set(), {pk})
    assert search(str(sent.id)) == {pk}
    assert f"job/{pk}/reveal/" in shown[1]
    assert reveal_job(pk, actor="ops", reason="ticket")
    broker.clone_job(pk, arguments=arguments, actor="ops")
    assert [each.arguments["payload"] for each in JobPayload.objects.all()] == [stored["payload"]] * 2


def test_a_task_of_an_app_on_another_broker_is_not_found_and_keeps_its_value(app, configure):
    app.conf.broker_url = "redis://127.0.0.1:1"
    configure(OUTBOX={"relay": {"url": app.conf.broker_url, "celery": True}})
    declare(app, name="shop.step")(lambda user, password: None)
    pk = outbox.publish("relay", {"task": "shop.step", "args": ["alice", MARKER]}).id
    shown = jobs("show", str(pk), "--json").json["arguments"]
    shown["payload"]["args"][0] = "bob"

    assert search(MARKER[:4]) == set()
    with pytest.raises(PgbrokerError, match="no stored value"):
        broker.edit_job(pk, shown, actor="ops")


def test_a_pickled_task_that_removes_its_credential_is_redacted(app):
    app.conf.accept_content = ["json", "pickle"]
    task = declare(app, name="shop.connect")(lambda config: leak(config.pop("token")))
    task.apply_async([{"note": "x " * 1000, "token": MARKER}], serializer="pickle")
    run_jobs(raise_errors=False)

    assert ArchivedJob.objects.get().error_message == "refused [redacted]"


def test_sentry_needs_no_integration_for_an_exception_that_is_captured_directly(sentry):
    @job("shop.captures", max_attempts=1)
    def captures(password):
        try:
            raise ValueError(password)
        except ValueError:
            sentry_sdk.capture_exception()

    captures.enqueue(MARKER)
    run_jobs()

    [event] = sentry.events
    assert MARKER not in json.dumps(event, default=str)


@pytest.fixture
def celery_scopes(app, sentry, monkeypatch):
    """Sentry's integration for Celery can't be uninstalled, so this gives each task a scope and a span as it does."""

    def trace_task(task, task_id, args, *more, run=trace.trace_task, **options):
        with sentry_sdk.isolation_scope() as scope, spans.start_root("task", {}, {}):
            scope._name = "celery"
            scope.add_event_processor(lambda event, _: {**event, "extra": {"celery-job": {"args": list(args)}}})
            return run(task, task_id, args, *more, **options)

    monkeypatch.setattr(trace, "trace_task", trace_task)
    monkeypatch.setattr(integration, "global_event_processors", [])
    integration.protect_events()  # The app's fixture has removed the receivers that the first job connected.


def test_the_arguments_that_sentry_adds_for_a_celery_task_are_hidden(app, sentry, celery_scopes):
    scopes = []

    @app.task(name="shop.reports", shared=False)
    def task(password):
        scopes.append(sentry_sdk.get_isolation_scope())
        sentry_sdk.capture_message("failed")

    for _ in range(2):
        task.delay(MARKER)
        run_jobs()
        with use_isolation_scope(scopes[-1]):
            sentry_sdk.capture_message("Like the task's transaction, this follows task_postrun.")

    assert [each["extra"]["celery-job"]["args"] for each in sentry.events] == [["[redacted]"]] * 4


@pytest.mark.skipif(sentry_sdk.VERSION.startswith("2."), reason="Its spans are part of an event, as in the test above.")
def test_a_celery_task_with_a_credential_sends_no_child_spans(app, sentry, celery_scopes):
    sentry_sdk.get_client().options["traces_sample_rate"] = 1.0

    @app.task(name="shop.requests", shared=False)
    def requests(path, token=None):
        with spans.start_publish(f"GET /{token or path}"):
            assert not token

    for arguments in (["a", MARKER], ["public"]):
        requests.delay(*arguments)
        run_jobs(raise_errors=False)
    sentry_sdk.flush()

    assert sorted(each.name for each in sentry.spans()) == ["GET /public", "task", "task"]
    assert [each.is_ok for each in sentry.spans() if each.is_root] == [False, True]


@pytest.mark.parametrize("is_async", [False, True])
def test_a_breadcrumb_stays_with_its_job(sentry, run_until_empty, monkeypatch, is_async):
    """Sentry's integration for threads, which is on by default, gives all jobs of a thread the same scope."""
    monkeypatch.setattr(Thread, "start", Thread.start)  # The integration replaces these two.
    monkeypatch.setattr(ThreadPoolExecutor, "submit", ThreadPoolExecutor.submit)
    monkeypatch.setitem(sentry_sdk.get_client().integrations, "threading", ThreadingIntegration())
    ThreadingIntegration.setup_once()

    def request(token):
        sentry_sdk.add_breadcrumb(message=f"GET /{token or 'public'}")
        if not token:
            sentry_sdk.capture_message("failed")

    async def request_async(token):
        request(token)

    declared = job("shop.requests")(request_async if is_async else request)
    for token in (MARKER, None):
        declared.enqueue(token)
    run_until_empty(concurrency=1)

    [event] = sentry.events
    assert (MARKER in json.dumps(event), "GET /public" in json.dumps(event)) == (False, True)


def test_jobs_run_beside_an_sdk_of_version_1(monkeypatch):
    for name in [each for each in sys.modules if each.startswith(("sentry_sdk", "django_pgbroker.contrib.sentry"))]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "sentry_sdk", ModuleType("sentry_sdk"))
    monkeypatch.setattr("django_pgbroker.runtime.redaction._installed", set())
    monkeypatch.setattr(logging, "_logRecordFactory", logging.LogRecord)
    handle = job("shop.plain")(lambda: 7).enqueue()
    run_jobs()

    assert handle.result() == 7


def test_a_job_with_a_credential_can_copy_a_log_record_as_structlog_does():
    copies = job("shop.copies")(lambda token: logging.makeLogRecord({"msg": "a"}).getMessage()).enqueue(MARKER)
    run_jobs()

    assert copies.result() == "a"


@pytest.mark.parametrize("describe", [lambda error: True, lambda error: error, lambda error: sys.exc_info()])
def test_structlog_formats_no_real_exception(describe, monkeypatch):
    structlog = pytest.importorskip("structlog")
    handler, formatter = logging.StreamHandler(stream := StringIO()), structlog.stdlib.ProcessorFormatter
    handler.setFormatter(formatter(processors=[structlog.processors.format_exc_info, structlog.dev.ConsoleRenderer()]))
    monkeypatch.setattr(logger, "handlers", [handler])

    @job("shop.logs")
    def logs(token):
        try:
            raise ValueError(f"refused {token}")
        except ValueError as error:
            structlog.wrap_logger(logger, [formatter.wrap_for_formatter]).warning("no", exc_info=describe(error))

    logs.enqueue(MARKER)
    run_jobs()

    assert (MARKER in stream.getvalue(), "ValueError: refused [redacted]" in stream.getvalue()) == (False, True)


def test_a_task_that_its_job_does_not_await_reports_no_secret(sentry, run_until_empty):
    async def fail(value):
        raise ValueError(value)

    @job("shop.forgets")
    async def forgets(password):
        asyncio.create_task(fail(password))  # noqa: RUF006
        await asyncio.sleep(0.01)
        gc.collect()

    forgets.enqueue(MARKER)
    run_until_empty()

    [event] = sentry.events
    assert MARKER not in json.dumps(event, default=str)


def test_a_credential_in_a_result_is_not_shown(admin_client):
    handle = job("shop.log_in")(lambda ctx: ctx.run_step("log in", lambda: {"access_token": MARKER})).enqueue()
    run_jobs()

    assert MARKER not in admin_client.get(detail_url("job", handle.id), follow=True).text
    assert MARKER not in command("jobs", "show", handle.id)
    assert handle.result() == {"access_token": MARKER}


@pytest.mark.parametrize("edited", [True, 1.0, 1])
def test_an_edit_beside_a_credential_can_change_only_a_type(edited):
    former = {"options": {"password": "secret", "retries": 1}}

    kept = keep_hidden({"options": {"password": "[redacted]", "retries": edited}}, former, ())

    assert repr(kept) == repr({"options": {"password": "secret", "retries": edited}})
