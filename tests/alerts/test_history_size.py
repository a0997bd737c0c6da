"""The forecast of the history's size, its alert, and the lines that it suggests."""

import json
import os
from uuid import uuid4

import pytest

from django_pgbroker.domain.names import OUTBOX_PREFIX
from django_pgbroker.maintenance.alerts import Alerter
from django_pgbroker.operations.alerts import detection
from django_pgbroker.operations.doctor.finding import CheckContext, Level
from django_pgbroker.operations.doctor.tables import check_history_size
from django_pgbroker.operations.queries import history_size
from django_pgbroker.registry import registry
from django_pgbroker.store import history_size as store
from django_pgbroker.testing import run_jobs
from tests.retention.growth import forecast, repeat_history


@pytest.fixture(autouse=True)
def small_disk(monkeypatch):
    for module in (history_size, detection):
        monkeypatch.setattr(module, "LARGE_BYTES", 1_000_000)


def echo(text=""): ...


@pytest.fixture
def grow(site, declare):
    def grow(jobs=120, hours=24, name="shop.echo", text="", using=None, **options):
        (registry.find(name) or declare(name, **options)(echo)).using(**using or {}).enqueue(text)
        run_jobs()
        repeat_history(jobs, hours)

    return grow


@pytest.mark.oldest
@pytest.mark.parametrize(("jobs", "size"), [(5000, 0), (500, 10_000)])
def test_the_forecast_matches_the_size_on_disk(grow, rows, monkeypatch, jobs, size):
    rows.run("truncate pgbroker.archived_job, pgbroker.execution, pgbroker.job_tag, pgbroker.job_name")
    query = (
        "select sum(pg_total_relation_size(oid))::bigint from pg_class"
        " where relname ~ '^(archived_job|execution|job_tag|job_name)' and relkind = 'r'"
    )
    before = rows.one(query)
    grow(jobs, text=os.urandom(size).hex(), using={"tags": [str(uuid4())], "key": "order"})
    expected = (rows.one(query) - before) * 97
    assert forecast().bytes == pytest.approx(expected, rel=0.2)
    monkeypatch.setattr(store, "_SAMPLED_PAGES", 50)
    assert forecast().bytes == pytest.approx(expected, rel=0.35)


def test_a_rare_type_with_large_arguments_is_the_cause(grow):
    grow(600)
    grow(24, name="shop.upload", text=os.urandom(20_000).hex())
    assert [each.job_type for each in forecast().causes] == ["shop.upload", "shop.echo"]


def test_a_burst_is_never_large_unless_it_repeats(grow, site):
    grow(600, hours=0.5)
    for _ in range(8):
        assert not forecast().is_large
        site.advance(hours=3)
    assert forecast().bytes == 0
    grow(600, hours=0.5)
    assert forecast().is_large


@pytest.mark.parametrize(
    ("options", "days"),
    [
        ({"RETENTION_DAYS": 30}, 37),
        ({"RETENTION_DAYS": None}, 365),
        ({"RETENTION": {"rules": [{"queue": "default", "days": 1}]}}, 2),
        ({"RETENTION": {"rules": [{"queue": "other", "days": 1}]}}, 97),
    ],
)
def test_it_follows_the_retention_settings(grow, site, options, days):
    grow(360, hours=72)
    daily = forecast().bytes / 97
    site.configure(options)
    assert forecast().bytes == pytest.approx(daily * days, rel=0.05)


def test_the_line_for_a_job_ends_its_growth(grow, declare):
    grow()
    line = forecast().causes[0].line
    registry.forget("shop.echo")
    exec(f"{line}\ndef echo(): ...", {"job": declare})
    assert forecast().bytes == 0


@pytest.mark.parametrize("case", ["atomic", "key", "key with keep", "outbox", "unknown", "dead"])
def test_a_rule_is_suggested_where_keep_would_not_help(grow, site, rows, case):
    name = f"{OUTBOX_PREFIX}bus" if case == "outbox" else "shop.echo"
    grow(
        name=name,
        atomic=case == "atomic",
        using="key" in case and {"key": "a"},
        keep="failures" if "keep" in case else "all",
    )
    if case == "unknown":
        registry.forget("shop.echo")
    if case == "dead":
        rows.run("update pgbroker.archived_job set state = 13")
    before = forecast()
    site.configure({"RETENTION": {"rules": [json.loads(before.causes[0].line)]}})
    assert forecast().bytes == pytest.approx(before.bytes * 8 / 97, rel=0.05)


def test_the_doctor_gives_a_notice(grow, gateway):
    grow()
    finding = check_history_size(CheckContext("default", gateway))
    assert finding.level is Level.NOTICE
    assert finding.figures["causes"][0]["line"] in finding.remedy


def test_one_alert_until_the_history_has_been_small_for_a_week(grow, site):
    grow()
    [email] = site.check()
    assert forecast().causes[0].line in email.body
    for jobs in (60, 60, 60, 360, 6, 360):
        site.advance(days=3)
        grow(jobs, hours=72)
        assert (forecast().is_large, site.check()) == (jobs == 360, [])
    site.advance(days=8)
    assert site.check() == []
    grow(360, hours=72)
    assert len(site.check()) == 1


def test_a_worker_does_not_forecast_in_every_check(grow, gateway):
    alerter = Alerter()
    alerter.tick(gateway, 100)
    grow()
    assert not alerter.tick(gateway, 100).has_more


def test_the_alert_can_be_excluded(grow, site):
    grow()
    site.configure(exclude=["no_workers", "large_history"])
    assert site.check() == []


def test_a_broken_task_module_does_not_stop_alerts(grow, site):
    grow()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(registry, "_loader", lambda: 1 / 0)
        assert len(site.check()) == 1
