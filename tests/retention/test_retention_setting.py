"""Test validation of the RETENTION setting."""

import pytest

from django_pgbroker.conf import read_settings
from django_pgbroker.domain.errors import ConfigurationError


def read(retention, **others):
    return read_settings({"RETENTION": retention, **others}, ["default"]).retention_policy


def rule(**fields):
    return {"rules": [{"days": 7, **fields}]}


@pytest.mark.parametrize(
    ("retention", "named"),
    [
        (30, "30"),
        ({"results_days": 7}, "'result_days'"),
        ({"rules": {"days": 7}}, "list"),
        ({"rules": [{"queue": "mail"}]}, "'days'"),
        (rule(), "'outcome'"),
        (rule(queues="mail"), "'queue'"),
        (rule(queue=[]), r"\[\]"),
        (rule(queue=None), "None"),
        (rule(queue="undeclared"), "undeclared"),
        (rule(tenant="*"), r"\*"),
        (rule(job_type="shop.*"), "shop"),
        (rule(outcome="pending"), "'dead'"),
        (rule(outcome=[["dead"]]), "'completed'"),
        *((rule(queue="mail", days=days), repr(days)) for days in (0, True, 1.5, "7", 3651, None)),
        (rule(queue="mail", days=3000), "PARTITION_PERIOD"),
        ({"rules": [{"queue": "mail", "days": 7}, {"queue": "mail", "tenant": "a", "days": 30}]}, r"\[1\]"),
        ({"result_days": 91}, "91"),
        ({"error_days": 91}, "91"),
        ({"audit_days": -1}, "-1"),
        ({"detach": "yes"}, "yes"),
        ({"worker_days": 0}, "worker_days"),
        ({"minute_stat_days": None}, "None"),
        ({"dashboard_stat_days": 6}, "between 7"),
        ({"schedule_run_days": "7"}, "'7'"),
        ({"before_drop": print}, "dotted path"),
        ({"before_drop": "shop.save", "detach": True}, "detach"),
        ({"before_drop": "shop.save", **rule(queue="mail", days=365)}, "365"),
        ({"detach": True, **rule(queue="mail", days=365)}, "365"),
    ],
)
def test_invalid_setting_error_names_the_problem(retention, named):
    with pytest.raises(ConfigurationError, match=named):
        read(retention, QUEUES=["default", "mail"])


@pytest.mark.parametrize("retention", [{"detach": True}, {"before_drop": "shop.save"}])
def test_saving_partitions_needs_a_period(retention):
    with pytest.raises(ConfigurationError, match="RETENTION_DAYS"):
        read(retention, RETENTION_DAYS=None)


@pytest.mark.parametrize("option", ["max_history_jobs", "max_history_bytes"])
@pytest.mark.parametrize("value", [0, "1 GB"])
def test_a_history_quota_is_a_positive_integer(option, value):
    with pytest.raises(ConfigurationError, match=option):
        read(None, TENANTS={"*": {option: value}})


@pytest.mark.parametrize(
    ("retention", "partition_days", "row_periods"),
    [
        (None, 90, set()),
        (rule(queue="mail"), 90, {7}),
        (rule(queue="mail", days=365), 365, {90}),
        (rule(outcome="dead", days=3650), 90, set()),
    ],
)
def test_the_longest_period_is_left_to_partition_drops(retention, partition_days, row_periods):
    policy = read(retention)
    assert (policy.partition_days, policy.list_row_periods(dead=False)) == (partition_days, row_periods)
