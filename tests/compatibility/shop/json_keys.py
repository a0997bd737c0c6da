"""Collect the keys of real ``--json`` output. Needs populated data and a live worker."""

import json
import re
import shlex
from io import StringIO

from django.core.management import CommandError, call_command

from django_pgbroker.models import ArchivedJob, Job, RunGroup, Worker

from .key_paths import keys
from .surface import dataclasses_with

READS = """
audit; doctor; status; roles; retention --dry-run
breakers list; breakers show type:shop.broken; errors list; errors show {error}; groups list
jobs list; jobs list --finished; queues list; signals list; types list; types show shop.broken; workers list
types show shop.suspect; schedules list; schedules show declared; schedules show due; schedules next; schedules sync
schedules check --job shop.echo --arguments {arguments} --cron @daily --tz UTC
check --dead-letters; dbroles check; export --tenant acme --output export.jsonl; holds list; reencrypt; reindex
limits list; limits show shop.wait; holds release default --reason done; staging --dry-run
"""

#: Run first, to give the reads more to show and the actions something to undo.
SETUP = """
breakers open type:shop.broken; errors mute {error}; errors quarantine {error}; errors note {error} text
queues pause default; schedules disable declared; workers pause-queue live {worker}
limits set shop.wait --concurrency 5; holds place default --reason audit
"""

#: Run with --dry-run, so that each of them finds the same data.
ACTIONS = """
errors redrive {error}; errors discard {error}; errors unmute {error}
errors release {error}; breakers close type:shop.broken
groups cancel open; groups redrive failed; groups seal open
jobs cancel {ids}; jobs retry {ids}; jobs run-now {ids}; jobs release {ids}; jobs discard {ids}; redrive {ids}
jobs postpone {ids} --until 1h; jobs move {ids} --to live; jobs priority {ids} --to 5
jobs edit {job} --arguments {arguments}; jobs clone {job}; jobs enqueue shop.echo --arguments {arguments}
queues resume default; queues set default --ageing 5; queues purge default
schedules create new --job shop.echo --arguments {arguments} --cron @daily --tz UTC; schedules edit due --cron @daily
schedules enable declared; schedules run-now due; schedules delete due
schedules backfill due --from 2024-01-01T00:00Z --to 2024-01-01T00:02Z
signals send paid; types quarantine shop.echo; types release shop.suspect
workers drain {worker}; workers stop {worker}; workers set {worker} --concurrency 3
workers resume-queue live {worker}; limits reset shop.wait; erase --tenant acme
"""

#: Keys that are data or labels (worker names, table names), or that depend on what else runs on the server, or on
#: whether a minute ends during the test.
UNSTABLE = re.compile(
    r"\[clocks]\.figures\.|\[sizes]\.figures\.(?!job\b)|figures\.(holders|waits|slots)\[|policies\."
    r"|pgbroker\.schedule\.missed|occurrences\[]\.missed\."
)


def describe():
    for line in command_lines():
        yield from keys_of(line)
    # The benchmarks take too long to run here. They print these dataclasses.
    for report in dataclasses_with("server_version", "cpus"):
        yield from (f"json pgbroker_bench:{report.__name__} .{name}" for name in report.__dataclass_fields__)


def keys_of(line, prefix=""):
    name = ":".join(word for word in line.split()[:2] if word[0].isalpha())
    return [key for key in keys(f"json {prefix}pgbroker_{name} ", run(line)) if not UNSTABLE.search(key)]


def command_lines():
    job = Job.objects.get(priority=7).pk
    values = {
        "job": job,
        "ids": f"{job} 999999",
        "error": run("errors list")["errors"][0]["fingerprint"],
        "worker": Worker.objects.get(stopped_at=None).pk,
        "arguments": shlex.quote('{"label": "new"}'),
    }
    for lines, flag in ((SETUP, ""), (READS, ""), (ACTIONS, " --dry-run")):
        yield from (line.format(**values) + flag for line in re.split(r"; |\n", lines.strip()))
    yield from (f"jobs show {each.pk}" for each in [*Job.objects.all(), *ArchivedJob.objects.all()])
    yield from (f"groups {view} {each.pk}" for each in RunGroup.objects.all() for view in ("show", "graph"))


def run(line):
    output = StringIO()
    try:
        call_command(*shlex.split(f"pgbroker_{line} --json"), stdout=output)
    except (CommandError, SystemExit) as error:  # refusals and warnings print JSON, then exit with a status
        assert output.getvalue(), f"{line}: {error}"  # noqa: PT017
    return json.loads(output.getvalue())
