"""Jobs run under every valid database configuration, with the bundled middleware and SQL timeouts on."""

import json
import os
import subprocess
import sys
from collections import defaultdict

import psycopg
import pytest

from django_pgbroker.domain.states import Outcome
from tests.database_configurations.project.configurations import CONFIGURATIONS, ROLE
from tests.fixtures.worker_logs import watch
from tests.worker_processes.processes import PROJECT, database_of_this_run

#: Together, they use every configuration.
COMBINATIONS = [
    "pool+health_checks+repeatable_read+time_zone+libpq+latin1+replica+second_vendor",
    "no_autocommit+persistent+naive_times+cursor_factory+credentials_in_connect+sql_ascii+empty_default",
    "credentials_in_params+service+assume_role+serializable+server_side_binding+prepare_threshold+client_cursors+test",
    "several_hosts+serializable_database+pool_with_credentials+startup_options+atomic_requests+sqlite_default",
]
NAME = "test_pgbroker_configuration"


def connect(database):
    return psycopg.connect(
        dbname="postgres", user=database["USER"], password=database["PASSWORD"], host=database["HOST"],
        port=database["PORT"], autocommit=True,
    )  # fmt: skip


@pytest.fixture
def run_project(postgres_server, tmp_path):
    database = {**database_of_this_run(), "NAME": NAME}

    def run_project(names, module="project", encoding="UTF8"):
        created = {}
        for name in names.split("+"):
            created |= getattr(CONFIGURATIONS[name], "created", {})
        encoding = created.pop("encoding", encoding)
        server.execute(f"create database {NAME} owner {ROLE} template template0 locale 'C' encoding '{encoding}'")
        for setting, value in created.items():
            server.execute(f"alter database {NAME} set {setting} = '{value}'")
        lines = [f"{key.lower()}={database[key]}" for key in ("HOST", "PORT", "USER") if database[key]]
        (tmp_path / "services").write_text("\n".join(["[shop]", f"dbname={NAME}", *lines, ""]))
        environment = {
            "DJANGO_SETTINGS_MODULE": "tests.database_configurations.project.settings",
            "PGSERVICEFILE": str(tmp_path / "services"),
            "PROJECT_CONFIGURATIONS": names,
            "PROJECT_DATABASE": json.dumps(database),
            "PROJECT_FOLDER": str(tmp_path),
        }
        done = subprocess.run(
            [sys.executable, "-m", f"tests.database_configurations.{module}"],
            cwd=PROJECT, env={**os.environ, **environment},
            capture_output=True, text=True, timeout=120, check=False,
        )  # fmt: skip
        sys.stderr.write(done.stderr)
        watch(lambda: done.stderr)
        assert done.returncode == 0, done.stderr[-1500:]
        return json.loads(done.stdout)

    with connect(database) as server:
        server.execute(f"create role {ROLE}")
        yield run_project
        server.execute(f"drop database if exists {NAME} with (force)")
        server.execute(f"drop role {ROLE}")


@pytest.mark.slow
@pytest.mark.parametrize(
    "names", [*COMBINATIONS, *(pytest.param(each, marks=pytest.mark.drill) for each in CONFIGURATIONS)]
)
@pytest.mark.expects_errors("job.dead", "QueryCanceled", "OperationalError")
def test_jobs_and_commands_work(run_project, names):
    report = run_project(names)

    jobs = defaultdict(list)
    for each in report["jobs"]:
        jobs[each["type"]].append(each)
    [failed], [timed_out], [special] = jobs.pop("fails"), jobs.pop("slow_query"), jobs.pop("special_result")
    follow_ups = jobs.pop("follow_up")
    worked = sorted((each for group in jobs.values() for each in group), key=lambda each: each["id"])
    user = ROLE if "assume_role" in names else database_of_this_run()["USER"]
    text = r"\xe9\u2026" if "latin1" in names else "é…"

    assert len(worked) == 16
    for each in worked:
        # SERIALIZABLE may roll back an atomic job without using an attempt.
        assert [outcome for outcome in each["outcomes"] if outcome != Outcome.INTERRUPTED] == [Outcome.COMPLETED], each
        assert each["result"][0] == ("0" if each["type"] in ("unlimited", "async") else "42s"), each
        assert each["result"][2] == user
        assert each["offset"] == 0
        # Only a new login could restore that backend's session.
        assert each["result"][1] is False or ("credentials_in_connect" in names and "persistent" in names), each
    assert all(effects == [each["id"] for each in worked] for effects in report["effects"])
    assert {each["progress"]["stage"] for each in jobs["plain"]} == {text}
    assert sorted(each["result"] for each in follow_ups) == ["é"] * 3 + ([] if "latin1" in names else ["é…"])
    assert (special["outcomes"][-1], special["result"]) == (Outcome.COMPLETED, None if "latin1" in names else "é…")
    assert failed["error_message"].lstrip(".") == text
    assert timed_out["outcomes"] == [Outcome.TIMED_OUT]
    assert report["is_paused"]
    assert report["doctor"]


@pytest.mark.slow
def test_a_stage_that_only_postgresql_rejects_is_escaped(run_project):
    jobs = run_project("persistent", module="rejected_stage", encoding="EUC_JP")
    assert jobs == [["COMPLETED", r"\xa3" * 200], ["COMPLETED", "完了"]]


@pytest.mark.slow
def test_a_step_whose_result_the_encoding_lacks_is_not_repeated(run_project):
    assert run_project("persistent", module="rejected_step", encoding="LATIN1") == [["pay", "row"], ["ab", "é"]]


@pytest.mark.slow
@pytest.mark.expects_errors("job.dead")
def test_an_unsupported_character_affects_only_its_own_outcome(run_project):
    calls, stored, logged = run_project("persistent", module="rejected_result", encoding="LATIN1")

    assert (calls, stored, logged) == (6, ["é", "é", "é", None, None, r"\u20ac"], [r"Paid 1 \u20ac"])


def test_the_combinations_use_every_configuration():
    assert set("+".join(COMBINATIONS).split("+")) == set(CONFIGURATIONS)
