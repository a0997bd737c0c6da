"""Run the examples in the manual.

``test_settings_recipes.py`` validates the blocks of settings. The tutorial and the pages about Celery, schedules,
testing and PostgreSQL have tests of their own.
"""

import hmac
import re
import shlex
import sys
from importlib.util import find_spec
from pathlib import Path
from types import ModuleType, SimpleNamespace
from unittest import mock

import django
import pytest
from cryptography.fernet import Fernet
from django.contrib.auth.models import User
from django.core.files.uploadedfile import SimpleUploadedFile
from django.core.mail import send_mail
from django.core.management import load_command_class
from django.template import RequestContext, Template
from django.test import Client

import django_pgbroker
from django_pgbroker import JobState, job
from django_pgbroker.models import ArchivedJob, Job
from django_pgbroker.registry import registry
from django_pgbroker.testing import run_jobs
from tests.maintenance.waiting import wait_until

DOCS = Path(__file__).parents[1] / "docs"
GUIDES = sorted(
    str(path.relative_to(DOCS)) for part in ("start", "write", "run", "advanced") for path in (DOCS / part).iterdir()
)

#: The job types whose jobs complete when a page's examples have run.
COMPLETED = {
    "start/django-tasks.md": {"manual.add"},
    "write/jobs.md": {"shop.send_receipt", "shop.book"},
    "start/other-queues.md": {"shop.charge"},
    "write/failures.md": {"shop.charge", "shop.fetch_report"},
    "write/limits.md": {"shop.export", "shop.sync", "shop.charge"},
    "write/workflows.md": {"shop.count_words", "shop.total", "shop.fulfil"},
    "write/long-jobs.md": {"shop.import_pages", "shop.import_orders"},
    "write/executors.md": {"shop.render", "shop.refresh_prices", "crm.push"},
    "run/incidents.md": set(),
    "advanced/tenants.md": {"manual.send_receipt"},
    "advanced/personal-data.md": {"shop.charge"},
    "advanced/outbox.md": {"pgbroker.outbox.orders"},
}


def read_blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.DOTALL | re.MULTILINE)


@pytest.fixture
def run_page(broker_database, settings, tmp_path, monkeypatch):
    """Return a function that runs a page's code with the names that the manual doesn't define."""
    settings.PGBROKER = {
        "ENCRYPTION_KEYS": [Fernet.generate_key().decode()],
        "OUTBOX": {"orders": {"url": "dummy://"}},
    }
    monkeypatch.setitem(sys.modules, "library.models", mock.MagicMock())
    before = set(registry.names())
    user = User.objects.create_superuser("manual")
    names = {
        "__name__": "manual",
        "gateway": mock.Mock(),
        "Order": mock.Mock(),
        "order": user,
        "request": SimpleNamespace(user=user),
        "send_receipt": job("manual.send_receipt")(lambda order_id: None),
    }

    def run(page):
        for block in read_blocks(page, "python"):
            if not block.startswith("# settings.py"):
                exec(compile(block, page, "exec"), names)
            elif "PAYLOAD_STORAGE" in block:
                exec(block.replace("/srv/shared", str(tmp_path)), names)
                settings.STORAGES, settings.PGBROKER = names["STORAGES"], settings.PGBROKER | names["PGBROKER"]
        return names

    yield run
    user.delete()
    for name in set(registry.names()) - before:
        registry.forget(name)


@pytest.mark.parametrize("page", COMPLETED)
def test_examples_run_and_their_jobs_complete(run_page, settings, page):
    if page == "start/django-tasks.md":
        if not find_spec("django.tasks"):
            pytest.skip("The example imports django.tasks.")
        settings.TASKS = {"default": {"BACKEND": "django_pgbroker.backend.PgBrokerBackend"}}

    run_page(page)
    run_jobs()

    completed = ArchivedJob.objects.filter(state=JobState.COMPLETED)
    assert set(completed.values_list("job_type__name", flat=True)) == COMPLETED[page]
    assert not Job.objects.exclude(state=JobState.SCHEDULED).exists()


def test_the_pipeline_publishes_after_the_approval(run_page, settings, monkeypatch, mailoutbox):
    """``tests/document_pipeline`` runs it at size, with workers and failures."""
    settings.MODEL_URL = "model"
    post = mock.Mock(side_effect=lambda url, json, timeout: mock.Mock(json=lambda: json))
    monkeypatch.setattr("requests.post", post)
    names = run_page("write/workflows.md")
    pages = [SimpleNamespace(pk=pk, tokens=10, text=pk) for pk in (1, 2, 3)]
    names["Page"].objects.filter.return_value.__iter__.side_effect = lambda: iter(pages)
    published = names["Document"].objects.filter.return_value.update

    names["process"](7)
    wait_until(lambda: run_jobs() and mailoutbox, "the reviewer is asked")
    assert [call.kwargs["json"] for call in post.call_args_list if call.args == ("model/read",)] == [1, 2, 3]
    assert not published.called

    django_pgbroker.send_signal("approved-7")
    run_jobs()
    published.assert_called_once_with(is_published=True)


def test_waiting_jobs_survive_the_documented_changes(run_page):
    waiting = [
        job("shop.charge")(lambda order_id, cents: None).enqueue(2, 1990),
        job("shop.refund")(lambda order_id: None).enqueue(3),
    ]
    for name in ("shop.charge", "shop.refund"):
        registry.forget(name)

    run_page("write/jobs.md")
    run_jobs()

    assert [each.result() for each in waiting] == ["Charged 19.9", "Refunded 3"]


def test_the_tables_for_other_queues_have_working_code(run_page):
    names = {name: getattr(django_pgbroker, name) for name in django_pgbroker.__all__}
    names |= run_page("start/other-queues.md")
    cells = re.findall(r"^\|.*\|(.*)\|$", (DOCS / "start/other-queues.md").read_text(), re.MULTILINE)
    snippets = [each for cell in cells for each in re.findall("`(.*?)`", cell)]
    for number, snippet in enumerate(snippets):
        if snippet.startswith("@job"):
            exec(f"{snippet}\ndef handler{number}(order_id=1): ...", names)
        elif snippet.startswith(("charge.", "chain(", "group(")):
            exec(snippet, names)
        elif snippet.startswith("pgbroker_"):
            name, *arguments = shlex.split(snippet)
            load_command_class("django_pgbroker", name).create_parser("manage.py", name).parse_args(arguments)
    assert Job.objects.count() > 15


@pytest.fixture
def recipes(run_page, monkeypatch, settings):
    """The recipes' jobs and views as one module, with mocks for the models."""
    shop = ModuleType("shop")
    vars(shop).update(Order=mock.Mock(), Product=mock.Mock())
    for name in ("shop", "shop.models", "shop.jobs"):
        monkeypatch.setitem(sys.modules, name, shop)
    for block in read_blocks("start/recipes.md", "python"):
        exec(block, vars(shop))
    settings.PAYMENT_SECRET = "secret"
    settings.STORAGES = settings.STORAGES | {"default": {"BACKEND": "django.core.files.storage.InMemoryStorage"}}
    return shop


@pytest.mark.records_messages
def test_mail_recipe(recipes, mailoutbox, settings):
    if django.VERSION >= (6, 1):
        settings.MAILERS = recipes.MAILERS
    else:
        settings.EMAIL_BACKEND = recipes.MAILERS["default"]["BACKEND"]
    send_mail("Welcome", "Thanks for joining.", None, ["new@example.com"])
    assert mailoutbox == []
    run_jobs()

    assert [each.to for each in mailoutbox] == [["new@example.com"]]


def test_webhook_recipe_stores_a_signed_event_once(recipes, rf):
    body = b'{"id": "evt_1", "order_id": 7}'
    signature = hmac.new(b"secret", body, "sha256").hexdigest()
    requests = [
        rf.post("/", body, "application/json", headers={"X-Signature": each}) for each in ("é", signature, signature)
    ]

    assert [recipes.payment_webhook(each).status_code for each in requests] == [403, 202, 202]
    run_jobs()
    recipes.Order.objects.filter.assert_called_once_with(pk=7)


def test_import_recipe(recipes, rf):
    request = rf.post("/import/", {"file": SimpleUploadedFile("a.csv", b"sku,name\nA1,Tea\nB2,Rice\n")})
    request.user, request.session = User.objects.get(), {}

    assert recipes.upload(request).status_code == 302
    run_jobs()

    assert recipes.Product.objects.update_or_create.call_count == 2
    [template] = read_blocks("start/recipes.md", "django")
    page = Template(template).render(RequestContext(request, {"job_id": request.session["import_job"]}))
    url = re.search(r'data-url="([^"]+)"', page)[1]
    assert Client().get(url).json()["state"] == "completed"


def test_http_example(run_page, monkeypatch, settings, client):
    names = run_page("advanced/producers.md")
    job("shop.send_receipt")(lambda order_id: None)
    monkeypatch.setitem(
        sys.modules, "shop.api", SimpleNamespace(__spec__=mock.Mock(_initializing=False), authorize=names["authorize"])
    )
    exec(read_blocks("advanced/producers.md", "python")[0], names)
    settings.PGBROKER, settings.BILLING_TOKEN = names["PGBROKER"], "secret"
    [command] = read_blocks("advanced/producers.md", "console")
    path, body = re.search(r"8000(\S+).*--json '(.*)'", command, re.DOTALL).groups()

    def post(token):
        headers = {"Authorization": f"Bearer {token}", "Idempotency-Key": "order-7"}
        return client.post(path, body, "application/json", headers=headers).status_code

    assert [post("wrong"), post("secret"), post("secret")] == [403, 201, 200]


@pytest.mark.parametrize("page", GUIDES)
def test_page_starts_with_code_and_its_commands_are_valid(page):
    text = (DOCS / page).read_text()
    assert "```" in text[:700]

    for line in re.findall(r"^\$ python manage.py (pgbroker_.*)", text, re.MULTILINE):
        name, *arguments = shlex.split(line)
        load_command_class("django_pgbroker", name).create_parser("manage.py", name).parse_args(arguments)
