"""The job queues to compare. Each adapter holds the tuning of its queue."""

import shutil
import subprocess
import sys
from dataclasses import dataclass, field, replace
from importlib import metadata
from pathlib import Path
from typing import Any

from example_project.embedded.directory import CLONE

HOME = CLONE / ".tools" / "bench"
# The last version that runs on Node.js 20.
GRAPHILE_VERSION = "0.17.3"


@dataclass(frozen=True)
class System:
    label: str
    package: str
    command: list[str]
    # The number of jobs in each drain, chosen so that it takes a few seconds.
    jobs: dict[str, int]
    # A query that returns a row until all {count} completions are stored. None if the jobs are in Redis.
    unfinished: str | None
    programs: tuple[str, ...] = ()
    settings: dict[str, Any] = field(default_factory=dict)
    job_options: dict[str, Any] = field(default_factory=dict)

    @property
    def runs_fleet(self) -> bool:
        return self.label in ("django_pgbroker", "PgQueuer", "Procrastinate")

    def missing_programs(self) -> list[str]:
        return [program for program in self.programs if not shutil.which(program)]

    def prepare(self) -> str:
        """Install the package if it comes from npm, and return its version."""
        if self.package == "django_pgbroker":
            return output("git", "describe", "--always", "--dirty") if (CLONE / ".git").exists() else "(unknown commit)"
        if "npm" in self.programs:
            output(
                "npm",
                "install",
                f"--prefix={HOME}",
                "--prefer-offline",
                "--no-audit",
                "--ignore-scripts",
                f"{self.package}@{GRAPHILE_VERSION}",
            )
            return f"{GRAPHILE_VERSION} (Node.js {output('node', '--version')})"
        version = metadata.version(self.package)
        if "redis-server" in self.programs:
            return f"{version} (Redis {output('redis-server', '--version').partition('v=')[2].split()[0]})"
        return version


def output(*command: str) -> str:
    return subprocess.check_output(command, cwd=CLONE, text=True).strip()


def adapter(name: str) -> list[str]:
    return [sys.executable, "-m", f"tools.bench_peers.adapters.{name}"]


PGBROKER = System(
    label="django_pgbroker",
    package="django_pgbroker",
    command=adapter("pgbroker"),
    jobs={"noop": 100_000, "orm": 3000, "wait": 8000, "sequence": 1000},
    unfinished="SELECT FROM pgbroker.job",
    settings={"INSTALLED_APPS": ["django.contrib.contenttypes", "django.contrib.auth", "django_pgbroker"]},
)
GRAPHILE = System(
    label="graphile-worker",
    package="graphile-worker",
    command=["node", str(Path(__file__).parent / "adapters" / "graphile.mjs")],
    jobs={"noop": 100_000, "wait": 8000, "sequence": 1000},
    unfinished="SELECT FROM graphile_worker._private_jobs",
    programs=("node", "npm"),
)
SYSTEMS = {
    "pgbroker": PGBROKER,
    "pgbroker-failures": replace(PGBROKER, label='django_pgbroker, keep="failures"', job_options={"keep": "failures"}),
    "pgbroker-large": replace(
        PGBROKER,
        label="django_pgbroker, batches of 2,000",
        settings={**PGBROKER.settings, "PGBROKER": {"PREFETCH_LIMIT": 3990}},
    ),
    "graphile": GRAPHILE,
    "graphile-large": replace(
        GRAPHILE, label="graphile-worker, batches of 2,000", settings={"localQueue": {"size": 2000}}
    ),
    "pgqueuer": System(
        label="PgQueuer",
        package="pgqueuer",
        command=adapter("pgqueuer"),
        jobs={"noop": 100_000, "orm": 3000, "wait": 5000},
        unfinished="SELECT FROM pgqueuer",
    ),
    "awa": System(
        label="Awa",
        package="awa-pg",
        command=adapter("awa"),
        jobs={"noop": 20_000, "orm": 3000, "wait": 5000},
        # The awa.jobs view omits running jobs, so count the completions.
        unfinished="""
            SELECT WHERE {count} > (SELECT coalesce(sum(completed_count), 0) FROM awa.receipt_completion_batches)
                + (SELECT count(*) FROM awa.done_entries WHERE state = 'completed')
                + (SELECT coalesce(sum(pruned_completed_count), 0) FROM awa.queue_terminal_rollups)
        """,
    ),
    "ox": System(
        label="django-ox",
        package="django-ox",
        command=adapter("ox"),
        jobs={"noop": 1200, "orm": 600, "wait": 800},
        unfinished="SELECT FROM django_ox_oxtask WHERE status <> 'SUCCESSFUL'",
        settings={"INSTALLED_APPS": ["django_ox"], "TASKS": {"default": {"BACKEND": "django_ox.backend.OxBackend"}}},
    ),
    "procrastinate": System(
        label="Procrastinate",
        package="procrastinate",
        command=adapter("procrastinate"),
        jobs={"noop": 1200, "orm": 600, "wait": 800, "sequence": 1000},
        unfinished="SELECT FROM procrastinate_jobs WHERE status <> 'succeeded'",
    ),
    "celery": System(
        label="Celery on Redis (not durable)",
        package="celery",
        command=adapter("celery"),
        jobs={"noop": 4000, "orm": 1500, "wait": 2500},
        unfinished=None,
        programs=("redis-server",),
    ),
}
