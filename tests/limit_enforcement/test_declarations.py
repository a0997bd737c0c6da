"""Declaring limits in ``@job`` and the settings, and storing them."""

import pytest

from django_pgbroker import Concurrency, ConfigurationError, RateLimit
from django_pgbroker.conf import read_settings
from django_pgbroker.domain.limits.rules import LimitScope
from django_pgbroker.models import Limit
from django_pgbroker.registry import registry
from django_pgbroker.runtime.declarations import sync_limits
from django_pgbroker.runtime.names import declare_names
from django_pgbroker.store.gateway import CallerGateway
from django_pgbroker.store.limits.definitions import reset_limit
from tests.limit_enforcement.claimers import override


def export(account_id, ctx=None):
    pass


@pytest.mark.parametrize(
    ("options", "mentioned"),
    [
        (lambda: {"concurrency": Concurrency(1, key="{acount_id}")}, "'account_id'"),
        (lambda: {"concurrency": Concurrency(1, key="account_id")}, "{account_id}"),
        (lambda: {"concurrency": Concurrency(1, key="{ctx}")}, "ctx"),
        (lambda: {"concurrency": Concurrency(1, key="{}")}, "{}"),
        (lambda: {"concurrency": Concurrency(1, key="{account_id.pk}")}, "account_id.pk"),
        (lambda: {"concurrency": Concurrency(1, key="{account_id")}, "{account_id"),
        (lambda: {"concurrency": Concurrency(1, key=len)}, "len"),
        (lambda: {"concurrency": Concurrency(1, name="queue:default")}, "queue:default"),
        (lambda: {"concurrency": 0}, "0"),
        (lambda: {"concurrency": True}, "True"),
        (lambda: {"concurrency": [1, 2]}, "tests.export"),
        (lambda: {"concurrency": RateLimit(1)}, "Concurrency"),
        (lambda: {"rate_limit": "100/m"}, "100/m"),
        (lambda: {"rate_limit": RateLimit(1, per=0)}, "per"),
        (lambda: {"rate_limit": RateLimit(1, cost="{size}")}, "size"),
        (lambda: {"rate_limit": RateLimit(1, cost="2 * {account_id}")}, "cost"),
        (lambda: {"sequence_key": "{order_id}"}, "order_id"),
    ],
)
def test_an_invalid_limit_fails_at_import(declare, options, mentioned):
    with pytest.raises(ConfigurationError) as raised:
        declare(**options())(export)

    assert mentioned in str(raised.value)


def test_job_types_cannot_disagree_about_a_shared_limit(declare):
    declare("tests.one", rate_limit=RateLimit(100, per=60, name="stripe"))(export)

    with pytest.raises(ConfigurationError, match="stripe"):
        declare("tests.other", rate_limit=RateLimit(50, per=60, name="stripe"))(export)


@pytest.mark.parametrize(
    ("given", "mentioned"),
    [
        ({"QUEUES": {"default": {"fair": "yes"}}}, "yes"),
        ({"QUEUES": {"default": {"concurrency": 0}}}, "concurrency"),
        ({"QUEUES": {"default": {"rate_limit": RateLimit(1, key="{a}")}}}, "rate_limit"),
        ({"TENANTS": ["acme"]}, "acme"),
        ({"TENANTS": {"acme": {"wieght": 1}}}, "'weight'"),
        ({"TENANTS": {"acme": {"weight": 0}}}, "weight"),
        ({"QUEUES": ["default"], "TENANTS": {"acme": {"queue": "own"}}}, "own"),
    ],
)
def test_invalid_setting_error_names_the_value(given, mentioned):
    with pytest.raises(ConfigurationError, match=mentioned):
        read_settings(given, ["default"])


@pytest.fixture
def deploy(declare, settings, broker_database):
    """Return a function that replaces the job type and settings, syncs, and returns each limit's maximum."""

    def deploy(pgbroker=None, name="tests.export", **options):
        settings.PGBROKER = pgbroker or {}
        registry.forget("tests.export")
        declare(name, **options)(export)
        declare_names("default")
        sync_limits("default")
        return dict(Limit.objects.values_list("name", "maximum"))

    return deploy


def test_a_deploy_adds_changes_and_removes_limits(deploy):
    keyed = Concurrency(2, key="{account_id}")
    configured = {"QUEUES": {"default": {"concurrency": 7}}, "TENANTS": {"acme": {"weight": 3}}}

    assert deploy(configured, concurrency=[5, keyed]) == {
        "tests.export": 5,
        "tests.export:{account_id}": 2,
        "queue:default": 7,
        "tenant:acme": 3,
    }
    assert deploy(concurrency=6) == {"tests.export": 6}
    assert deploy(rate_limit=[RateLimit(10), RateLimit(99, per=60)]) == {"tests.export": 10, "tests.export/60s": 99}
    assert deploy() == {}


def test_an_operators_value_outlasts_deploys_until_it_is_reset(deploy):
    deploy(concurrency=5)
    limit_id = override(LimitScope.JOB_TYPES, "tests.export", 1)

    assert deploy(concurrency=6) == {"tests.export": 1}
    reset_limit(CallerGateway(), limit_id)
    assert Limit.objects.get().maximum == 6

    override(LimitScope.JOB_TYPES, "tests.export", 2)
    assert deploy() == {"tests.export": 2}
    reset_limit(CallerGateway(), limit_id)
    assert not Limit.objects.exists()


def test_another_project_in_the_same_database_keeps_its_limits(deploy):
    stored = deploy({"QUEUES": {"default": {"concurrency": 7}}}, concurrency=5)

    assert deploy({"SCHEDULE_OWNER": "billing"}, name="tests.unrelated") == stored
