"""Validating the ``PGBROKER`` setting."""

from dataclasses import FrozenInstanceError

import pytest
from django.test import override_settings

from django_pgbroker.conf import Settings, get_settings, read_settings
from django_pgbroker.conf.declarations import describe_settings
from django_pgbroker.domain.errors import ConfigurationError
from tests.messages import mentioning

DATABASES = ("default", "jobs")


def read(**given):
    return read_settings(given, DATABASES)


def test_defaults_match_documentation():
    defaults = read()

    assert defaults == Settings()
    assert (defaults.default_queue, defaults.default_max_attempts, defaults.default_priority) == ("default", 10, 0)
    assert (defaults.default_timeout_seconds, defaults.drain_seconds) == (300, 30)
    assert (defaults.poll_min_seconds, defaults.poll_max_seconds) == (0.01, 5)
    assert (defaults.lease_seconds, defaults.heartbeat_seconds) == (50, 10)


def test_by_default_a_crashed_workers_jobs_are_reclaimed_within_a_minute():
    defaults = read_settings({}, ["default"])
    assert defaults.lease_seconds + 1.1 * defaults.reclaim_interval_seconds < 60


def test_the_default_lease_grows_with_a_long_heartbeat_interval():
    assert read_settings({"HEARTBEAT_SECONDS": 30}, ["default"]).lease_seconds == 60


BOUNDED = [row for row in describe_settings() if row[2]]


@pytest.mark.parametrize(("key", "bounds"), [(row[0], row[2]) for row in BOUNDED])
def test_a_number_beyond_its_documented_bounds_is_refused(key, bounds):
    span, _, none = bounds.partition(", or ")
    low, high = (float(bound.replace(",", "")) for bound in span.split(" to "))

    for value in (low - 1, high + 1, float("nan"), float("inf"), 10**5000, "5", True, [1], *([] if none else [None])):
        with pytest.raises(ConfigurationError, match=key):
            read(**{key: int(value) if value in (low - 1, high + 1) else value})


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"DEFAULT_QEUE": "a"}, ["DEFAULT_QEUE", "DEFAULT_QUEUE"]),
        ({"lease_seconds": 60}, ["lease_seconds", "LEASE_SECONDS"]),
        ({"DATABASE": "job"}, ["DATABASE", "DATABASES", "'jobs'"]),
        ({"DATABASE": ""}, ["DATABASE"]),
        ({"LISTEN": 1}, ["LISTEN", True, False]),
        ({"TRANSACTION_POOLER": "yes"}, ["TRANSACTION_POOLER", True, False]),
        ({"LISTEN_DATABASE": "job"}, ["LISTEN_DATABASE", "DATABASES", "'jobs'"]),
        ({"LISTEN_DATABASE": ["jobs"]}, ["LISTEN_DATABASE", "['jobs']"]),
        ({"LISTEN_DATABASE": "default", "TRANSACTION_POOLER": True}, ["LISTEN_DATABASE", "TRANSACTION_POOLER"]),
        ({"DEFAULT_MAX_ATTEMPTS": 2.5}, ["DEFAULT_MAX_ATTEMPTS", 2.5]),
        ({"DEFAULT_QUEUE": "two words"}, ["DEFAULT_QUEUE"]),
        ({"PARTITION_PERIOD": "year"}, ["day", "week", "month"]),
        ({"PARTITION_PERIOD": "day", "RETENTION_DAYS": 365}, ["RETENTION_DAYS", 365, 200]),
        ({"RETENTION_DAYS": 3650}, ["RETENTION_DAYS", 521, "week"]),
        ({"LEASE_SECONDS": 20, "HEARTBEAT_SECONDS": 11}, ["HEARTBEAT_SECONDS", "LEASE_SECONDS"]),
        ({"POLL_MIN_SECONDS": 2, "POLL_MAX_SECONDS": 1}, ["POLL_MIN_SECONDS", "POLL_MAX_SECONDS"]),
        ({"QUEUES": ["critical"]}, ["DEFAULT_QUEUE", "QUEUES", "default"]),
        ({"QUEUES": ["default"], "ROUTES": {"shop.*": "shop"}}, ["ROUTES", "QUEUES", "shop"]),
        ({"QUEUES": []}, ["QUEUES"]),
        ({"QUEUES": "default"}, ["QUEUES"]),
        ({"QUEUES": ["a b"]}, ["QUEUES", "a b"]),
        ({"QUEUES": {"default": {"aging": 1}}}, ["QUEUES", "aging"]),
        ({"QUEUES": {"default": {"ageing_seconds": -1}}}, ["ageing_seconds"]),
        ({"QUEUES": {"default": {"ageing_seconds": 10**7}}}, ["ageing_seconds"]),
        ({"QUEUES": {"default": 5}}, ["QUEUES", "dict"]),
        ({"ROUTES": ["a"]}, ["ROUTES"]),
        ({"ROUTES": {"a": "b c"}}, ["ROUTES", "b c"]),
        ({"PRIORITY_LEVELS": {"user": 101}}, ["PRIORITY_LEVELS"]),
        ({"PRIORITY_LEVELS": {"user": "high"}}, ["PRIORITY_LEVELS"]),
        ({"PRIORITY_LEVELS": {1: 1}}, ["PRIORITY_LEVELS"]),
    ],
)
def test_invalid_setting_is_rejected_with_a_hint(given, message):
    with pytest.raises(ConfigurationError, match=mentioning(*message)):
        read(**given)


def test_retention_days_accepts_none_and_rejects_fractions():
    assert read().retention_days == 90
    assert read(RETENTION_DAYS=None).retention_days is None
    with pytest.raises(ConfigurationError, match=mentioning("RETENTION_DAYS", "3,650", None)):
        read(RETENTION_DAYS=1.5)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, {"default": "default", "jobs": "jobs"}),
        ({"TRANSACTION_POOLER": True}, {"default": None, "jobs": "jobs"}),
        ({"TRANSACTION_POOLER": True, "LISTEN_DATABASE": "jobs"}, {"default": "jobs", "jobs": "jobs"}),
        ({"LISTEN_DATABASE": "jobs"}, {"default": "jobs", "jobs": "jobs"}),
        ({"DATABASE": "jobs", "TRANSACTION_POOLER": True}, {"default": "default", "jobs": None}),
    ],
)
def test_listening_alias_avoids_pooled_connections(given, expected):
    settings = read(**given)
    assert {alias: settings.listening_alias(alias) for alias in expected} == expected


def test_non_dict_settings_are_rejected():
    with pytest.raises(ConfigurationError, match=mentioning("PGBROKER", "dict", "list")):
        read_settings([], DATABASES)


def test_queues_can_be_a_list_or_a_dict_with_ageing():
    assert read(QUEUES=["default"], AGEING_SECONDS=5).queues["default"].ageing_seconds == 5
    queues = read(QUEUES={"default": {}, "slow": {"ageing_seconds": 7}}).queues
    assert [queues["default"].ageing_seconds, queues["slow"].ageing_seconds] == [60, 7]


def test_settings_are_immutable():
    settings = read(ROUTES={"a": "b"})

    with pytest.raises(FrozenInstanceError):
        settings.lease_seconds = 1
    with pytest.raises(TypeError):
        settings.routes["c"] = "d"


def test_settings_are_cached_until_overridden():
    assert get_settings() is get_settings()

    with override_settings(PGBROKER={"DEFAULT_MAX_ATTEMPTS": 9}):
        assert get_settings().default_max_attempts == 9
    assert get_settings().default_max_attempts == 10
