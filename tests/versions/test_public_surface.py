"""The public surface of the release may grow but not shrink.

To regenerate the snapshot, which always describes the released commit and never the working tree:

    UPDATE_SURFACE=1 .venv/bin/python -m pytest -m slow tests/versions/test_public_surface.py
"""

import os
import re
from pathlib import Path

import pytest

from tests.maintenance.waiting import wait_until
from tests.scenarios.test_health import ask, ports_of
from tests.versions.release import ROOT
from tests.versions.shop.key_paths import keys

pytestmark = [pytest.mark.oldest, pytest.mark.slow]

SNAPSHOT = Path(__file__).with_name("public_surface.txt")


def read_surface(shop, crew):
    log = shop.run("shop migrate populate hold")
    worker = shop.start("django pgbroker_worker --queues live --no-maintenance --health-port 0")
    wait_until(lambda: crew.one("select 1 from pgbroker.job_progress"), "a job reports progress")
    wait_until(lambda: crew.one("select 1 from pgbroker.job_step"), "it stores a step")
    shop.run("shop describe")
    lines = set((shop.folder / "surface.txt").read_text().splitlines())

    worker.terminate()  # /readyz includes a reason only while it fails
    wait_until(lambda: "worker.draining" in worker.output, "the worker drains")
    for path in ("/livez", "/readyz", "/unknown"):
        lines.update(keys(f"json {path} ", ask(ports_of(worker)[0], path)[1]))
    (shop.folder / "stop").touch()
    assert worker.wait(60) == 0
    # Some job events have computed names, which a search of the source misses.
    return lines | {f"events {name}" for name in re.findall(r"\bjob\.\w+", log + worker.output)}


def breaking_changes(released, current):
    """Return the lines that were removed, and the new requirements of released functions and commands."""
    removed = [f"removed: {line}" for line in released - current if " requires " not in line]
    required = [f"added: {line}" for line in current - released if line.partition(" requires ")[0] in released]
    return sorted(removed + required)


def test_the_released_surface_is_intact(shop, owner_crew, release):
    if os.environ.get("UPDATE_SURFACE"):
        page = (release / "docs/how-to/logging.md").read_text()
        events = {f"events {name}" for name in re.findall(r"^\| `([\w.]+)` \|", page, re.MULTILINE)}
        current = read_surface(shop(release), owner_crew)
        lines = events | {line for line in current if not line.startswith("events ")}
        SNAPSHOT.write_text("\n".join(sorted(lines)) + "\n")
    else:
        current = read_surface(shop(ROOT), owner_crew)

    changes = breaking_changes(set(SNAPSHOT.read_text().splitlines()), current)
    assert not changes, "\n".join(changes)


def test_only_removals_and_new_requirements_are_breaking():
    released = {"api f", "api f keyword a", "api f requires a"}
    assert not breaking_changes(released, released | {"api f keyword b", "api g", "api g requires a"})
    assert not breaking_changes(released, released - {"api f requires a"})
    assert breaking_changes(released, released - {"api f keyword a"})
    assert breaking_changes(released, released | {"api f requires b"})
