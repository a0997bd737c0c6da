"""The public surface of each release may grow but not shrink.

A snapshot describes a released commit, never the working tree. To write the one for the latest release:

    UPDATE_SURFACE=1 .venv/bin/python -m pytest -m slow tests/compatibility/test_public_surface.py
"""

import os
import re
from pathlib import Path

import pytest

from tests.compatibility.release import RELEASES, ROOT
from tests.compatibility.shop.key_paths import keys
from tests.maintenance.waiting import wait_until
from tests.worker_processes.test_health import http_get, ports_of

pytestmark = pytest.mark.slow

SNAPSHOTS = Path(__file__).with_name("public_surface")

#: Removed on purpose. The upgrade page has the step for each.
REMOVED = (
    "ConnectionHygieneMiddleware",
    "django_pgbroker.I001",
    "definition.catch_up_window",
    "ENQUEUE_SAVEPOINTS",
    "enqueue.many_savepoints",
)


def read_surface(shop, billing, harness):
    log = shop.run("shop migrate populate hold")
    worker = shop.start("django pgbroker_worker --queues live --no-maintenance --health-port 0")
    wait_until(lambda: harness.one("select 1 from pgbroker.job_progress"), "a job reports progress")
    wait_until(lambda: harness.one("select 1 from pgbroker.job_step"), "it stores a step")
    shop.run("shop describe")
    lines = set((shop.folder / "surface.txt").read_text().splitlines())

    wait_until(lambda: http_get(ports_of(worker)[0], "/backlog")[0] == 200, "the backlog is known")
    lines.update(keys("json /backlog ", http_get(ports_of(worker)[0], "/backlog")[1]))
    worker.terminate()  # /readyz includes a reason only while it fails
    wait_until(lambda: "worker.draining" in worker.output, "the worker drains")
    for path in ("/livez", "/readyz", "/unknown"):
        lines.update(keys(f"json {path} ", http_get(ports_of(worker)[0], path)[1]))
    (shop.folder / "stop").touch()
    assert worker.wait(60) == 0
    billing.run("shop billing.migrate billing.describe")
    lines.update((shop.folder / "surface.txt").read_text().splitlines())
    # Some job events have computed names, which a search of the source misses.
    return lines | {f"events {name}" for name in re.findall(r"\bjob\.\w+", log + worker.output)}


def breaking_changes(released, current):
    """Return the lines that were removed, and the new requirements of released functions and commands."""
    # As in Python, it only counts that a parameter of a SQL function has a default.
    released, current = (
        {re.sub(r"^(sql .* DEFAULT) .*", r"\1", line) for line in each} for each in (released, current)
    )
    removed = [f"removed: {line}" for line in released - current if " requires " not in line]
    required = [f"added: {line}" for line in current - released if line.partition(" requires ")[0] in released]
    return sorted(line for line in removed + required if not any(name in line for name in REMOVED))


def test_the_released_surfaces_are_intact(shop, billing, owner_crew, releases):
    if os.environ.get("UPDATE_SURFACE"):
        *_, (latest, release) = releases.items()
        page = (release / "docs/reference/events.md").read_text()
        events = {f"events {name}" for name in re.findall(r"^\| `(\w+\.\w+)` \|", page, re.MULTILINE)}
        current = read_surface(shop(release), billing(release), owner_crew)
        lines = events | {line for line in current if not line.startswith("events ")}
        (SNAPSHOTS / f"{latest}.txt").write_text("\n".join(sorted(lines)) + "\n")
    else:
        current = read_surface(shop(ROOT), billing(ROOT), owner_crew)

    for version in RELEASES:
        changes = breaking_changes(set((SNAPSHOTS / f"{version}.txt").read_text().splitlines()), current)
        assert not changes, "\n".join([f"Since {version}:", *changes])


def test_only_removals_and_new_requirements_are_breaking():
    released = {"api f", "api f keyword a", "api f requires a"}
    assert not breaking_changes(released, released | {"api f keyword b", "api g", "api g requires a"})
    assert not breaking_changes(released, released - {"api f requires a"})
    assert breaking_changes(released, released - {"api f keyword a"})
    assert breaking_changes(released, released | {"api f requires b"})
    assert not breaking_changes({"sql f a bigint DEFAULT 3"}, {"sql f a bigint DEFAULT NULL::bigint"})
    assert breaking_changes({"sql f a bigint DEFAULT 3"}, {"sql f a bigint"})
