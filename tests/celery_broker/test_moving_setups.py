"""Tasks move with PgBouncer, Django's pool, database roles and payload files."""

from contextlib import nullcontext
from unittest import mock

import pytest
from django.db import connection

from django_pgbroker import all_tenants, tenant
from django_pgbroker.contrib.celery.moving.redis import RedisSource
from tests.celery_broker.test_moving import OWN, ids_of, move, queue, redis, send, stored_ids
from tests.pgbouncer.conftest import bouncer, routed_through, start_bouncer
from tests.row_level_security.roles import applied_roles, roles

__all__ = ["applied_roles", "bouncer", "queue", "redis", "roles", "start_bouncer"]

pytestmark = pytest.mark.slow


def test_tasks_move_through_a_transaction_pooler(queue, echo, redis, bouncer):
    result = echo.delay()
    with routed_through(bouncer):
        move(OWN, redis.url)
        assert stored_ids() == []
        move(redis.url, OWN)
    assert stored_ids() == [result.id]


def test_tasks_move_without_autocommit(queue, echo, redis, monkeypatch):
    result = echo.delay()
    with monkeypatch.context() as patch:
        patch.setitem(connection.settings_dict, "AUTOCOMMIT", False)
        for urls in [(OWN, redis.url), (redis.url, OWN)]:
            connection.close()
            assert "1 task" in move(*urls)
        connection.close()
    assert stored_ids() == [result.id]


def test_tasks_move_with_a_pool_of_one_connection(queue, echo, redis):
    result = echo.delay()
    connection.close()
    with mock.patch.dict(connection.settings_dict, CONN_MAX_AGE=0, OPTIONS={"pool": {"min_size": 1, "max_size": 1}}):
        try:
            for urls in [(OWN, redis.url), (redis.url, OWN)]:
                assert "1 task" in move(*urls)
            assert connection.pool.get_stats()["requests_num"] > 0
        finally:
            connection.close()
            connection.close_pool()
    assert stored_ids() == [result.id]


def test_a_task_in_a_file_moves(queue, echo, redis, settings, tmp_path):
    files = {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {"payloads": files}
    settings.PGBROKER = {"PAYLOAD_STORAGE": "payloads"}
    echo.delay("x" * 1_000_000)
    assert any(tmp_path.iterdir())

    move(OWN, redis.url)
    move(redis.url, OWN)
    move(OWN, redis.url)

    assert [each.decode()[0] for each in redis.take(queue)] == [["x" * 1_000_000]]


@pytest.mark.parametrize(("role", "name", "status"), [("operator", None, 0), ("operator", "acme", 4)])
def test_a_move_must_see_every_tenant(echo, queue, redis, roles, *, role, name, status):
    with tenant("acme"):
        result = echo.delay()

    with roles.login(role), tenant(name) if name else nullcontext():
        move(OWN, redis.url, status=status)

    with all_tenants():
        assert (ids_of(redis.take(queue)), stored_ids()) == (([], [result.id]) if status else ([result.id], []))


def test_an_operator_recognizes_stored_tasks(echo, queue, redis, roles, monkeypatch):
    [result] = send(echo, redis.url, headers={"pgbroker_tenant": "acme"})

    with roles.login("operator"):
        with monkeypatch.context() as patch:
            patch.setattr(RedisSource, "remove", lambda *_: [])
            move(redis.url, OWN, status=3)
        move(redis.url, OWN)

    with tenant("acme"):
        assert stored_ids() == [result.id]
