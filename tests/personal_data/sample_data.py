"""Store a marker through real features, in every place that user data can reach."""

import json
import subprocess
from contextvars import ContextVar
from datetime import timedelta
from uuid import uuid4

import pytest
from cryptography.fernet import Fernet
from django.db import connection

import django_pgbroker as broker
from django_pgbroker.middleware import LocaleMiddleware
from django_pgbroker.models import ArchivedJob
from django_pgbroker.testing import run_jobs
from tests.factories import JobLogFactory
from tests.fixtures.server import embedded_binaries
from tests.management.commands import run

ADA, BOB, EVE = "ada@marker.test", "bob@marker.test", "eve@marker.test"
LARGE = "x" * 3_000
LATER = timedelta(hours=1)
BY_TENANT, BY_MATCH = ("--tenant", "acme"), ("--match", f"email={ADA}")

_user = ContextVar("user", default=None)


class UserHeader(LocaleMiddleware):
    @staticmethod
    def capture_headers():
        return {"user": _user.get()}


def erase(*arguments):
    return run("pgbroker_erase", *arguments, "--yes", "--json")


def hold(tenant, action="place"):
    return run("pgbroker_holds", action, tenant, "--reason", "case 7")


def echo(email=None, text=""):
    return {"sent to": email}


def fail(ctx, email):
    ctx.run_step(f"look up {email}", lambda: email)
    ctx.save_cursor(email)
    ctx.progress(1, 2, f"mailing {email}")
    raise ValueError(f"No mailbox for {email!r}")


class Shop:
    def __init__(self, declare, folder, binaries):
        self.folder, self._binaries = folder, binaries
        self.echo = declare("people.echo")(echo)
        self.die = declare("people.die", max_attempts=1, breaker=broker.CircuitBreaker(failures=500))(fail)
        self.retry = declare("people.retry", retry=broker.Constant(3600))(fail)
        self.keyed = declare(
            "people.keyed",
            concurrency=broker.Concurrency(1, key="to {email}"),
            rate_limit=broker.RateLimit(1, per=3600, key="{email}", per_tenant=True),
            sequence_key="{email}",
        )(echo)
        self.secret = declare("people.secret", sensitive=["email"])(echo)

    def plant(self, tenant, email):
        token = _user.set(email)
        why = {"actor": "ops", "reason": f"asked by {email}"}
        with broker.tenant(tenant):
            self._plant_jobs(email, why)
            self._plant_workflows(email, why)
        run_jobs(raise_errors=False)
        dead = ArchivedJob.objects.filter(state=broker.JobState.DEAD).latest("id")
        broker.note_error(dead.fingerprint, f"call {email}", **why)
        broker.mute_error(dead.fingerprint, **why)
        broker.redrive_jobs(broker.JobFilter(states=["dead"], error=email), in_background=True, **why)
        run_jobs(raise_errors=False)
        # run_jobs() saves no logs.
        JobLogFactory(job_id=dead.pk, tenant=dead.tenant, message=f"mailing {email}", logged_at=dead.finished_at)
        _user.reset(token)

    def _plant_jobs(self, email, why):
        options = dict.fromkeys(("correlation_id", "created_by", "key", "idempotency_key"), email)
        self.echo.using(tags=[email], **options).enqueue(email)
        for each in (self.die, self.retry, self.keyed, self.keyed, self.secret):
            each.enqueue(email=email)
        self.secret.enqueue(email, LARGE)
        self.echo.enqueue([LARGE, email])
        broker.cancel_job(self.echo.enqueue(email).id, **why)
        edited = self.echo.using(delay=LATER).enqueue(email, LARGE)
        broker.edit_job(edited.id, {"email": email, "text": LARGE * 2}, **why)
        broker.clone_job(edited.id, **why)

    def _plant_workflows(self, email, why):
        self.echo.using(depends_on=[{"kind": "signal", "name": f"ok {email}", "deadline": LATER}]).enqueue(email)
        broker.send_signal(f"ok {email}", [email], **why)
        broker.send_signal(uuid4().hex, {"email": email})
        deferred = broker.Dependency({"kind": "job", "key": f"next {email}"}, deferred=True, deadline=LATER)
        self.echo.using(depends_on=[deferred]).enqueue(email)
        with (
            broker.run_group(f"all of {email}") as outer,
            broker.run_group(f"welcome {email}", parent=outer, created_by=email) as group,
        ):
            self.echo.using(group=group, name=email, delay=LATER).enqueue(email)
        broker.cancel_group(group.id, in_background=True, **why)
        plan = {"job": "people.echo", "arguments": {"email": email}}
        schedule = broker.create_schedule(f"mail {email}", {"cron": "0 7 * * *", **plan}, **why)
        broker.run_schedule_now(schedule, **why)
        broker.disable_schedule(schedule, **why)
        secret = {"jobs": {"one": {**plan, "job": "people.secret"}}}
        broker.create_schedule(f"group {email}", {"cron": "0 7 * * *", "run_group": secret}, **why)
        deleted = broker.create_schedule(f"old {email}", {"cron": "0 7 * * *", **plan}, **why)
        broker.disable_schedule(deleted, **why)
        broker.delete_schedule(deleted, **why)
        # These two jobs don't match, but copies of the marker are stored with them.
        token = _user.set(None)
        self.echo.using(depends_on=[group]).enqueue()
        corrected = self.echo.using(delay=LATER).enqueue(email, LARGE)
        broker.edit_job(corrected.id, {"email": "someone else"}, **why)
        _user.reset(token)

    def files(self):
        return sorted((self.folder / "payloads").rglob("*.json"))

    def dump(self):
        """Return each line of a real pg_dump with its table, and the contents of the payload files."""
        known = connection.settings_dict
        command = [self._binaries / "pg_dump", "--data-only", "--load-via-partition-root", known["NAME"]]
        command += [f"--{name.lower()}={known[name]}" for name in ("HOST", "PORT", "USER") if known[name]]
        text = subprocess.check_output(command, text=True, env={"PGPASSWORD": known["PASSWORD"] or ""})
        found, table = [("payload_file", file.read_text()) for file in self.files()], None
        for line in text.splitlines():
            if line.startswith("COPY ") or line == "\\.":
                table = line.split()[1].removeprefix("pgbroker.") if " " in line else None
            elif table:
                found.append((table, line))
        return sorted(found)

    def find(self, marker):
        return [(table, line) for table, line in self.dump() if marker in line]

    def export(self, *arguments):
        """Return the command's result and the lines of the file."""
        path = self.folder / f"{uuid4()}.jsonl"
        ran = run("pgbroker_export", *arguments, "--output", str(path), "--json")
        return ran, [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else None


@pytest.fixture
def shop(broker_database, declare, settings, tmp_path, pytestconfig):
    storage = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path / "payloads"}}
    settings.STORAGES = {**settings.STORAGES, "payloads": storage}
    settings.PGBROKER = {
        **settings.PGBROKER,
        "PAYLOAD_STORAGE": "payloads",
        "PAYLOAD_LIMIT_BYTES": 2_000,
        "ENCRYPTION_KEYS": [Fernet.generate_key().decode()],
        "MIDDLEWARE": [f"{__name__}.UserHeader"],
    }
    return Shop(declare, tmp_path, pytestconfig.getoption("--postgres-bin") or embedded_binaries())
