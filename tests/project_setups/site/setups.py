"""The code that differs between the setups. A package is only imported in its own setup."""

from contextlib import nullcontext

from django.apps import apps
from django.conf import settings
from django.contrib.auth.models import Group
from django.db import connection
from django.test.utils import CaptureQueriesContext


def select(text, *params):
    with connection.cursor() as cursor:
        cursor.execute(text, params)
        return cursor.fetchone()[0]


def package_context():
    """Return the context manager that every request, job and task runs in."""
    if settings.SETUP == "pghistory":
        import pghistory

        return pghistory.context(user=1)
    if settings.SETUP == "pgtrigger":
        import pgtrigger

        return pgtrigger.ignore("site.ProtectedGroup:no_inserts")
    return nullcontext()


def request_middleware(call_next):
    def run(argument):
        with package_context():
            return call_next(argument)

    return run


job_middleware = request_middleware


def tenant_of(request):
    return request.GET.get("tenant")


def is_in_effect():
    """Return whether the setup does its work, during a request at the end of the scenario."""
    return _PROBES[settings.SETUP]()


def _has_history():
    events = apps.get_model("site.GroupEvent").objects
    return events.filter(pgh_context__metadata__user=1).count() == Group.objects.count() > 0


def _is_cached():
    Group.objects.count()
    with CaptureQueriesContext(connection) as queries:
        Group.objects.count()
    return len(queries) == 0


def _is_behind_pooler():
    return select("select pg_backend_pid()") != connection.connection.info.backend_pid


def _has_trigger():
    return select("select exists (select from pg_trigger where tgrelid = 'auth_group'::regclass and not tgisinternal)")


_PROBES = {
    "pgbouncer_transaction": _is_behind_pooler,
    "pgbouncer_session": _is_behind_pooler,
    "pgpool": lambda: select("select current_setting('transaction_read_only')") == "on",
    "pool": lambda: connection.pool.get_stats()["requests_num"] > 1,
    "server_side_binding": lambda: "$1" in select("select current_query(), %s", 1),
    "pghistory": _has_history,
    "pgtrigger": _has_trigger,
    "cachalot": _is_cached,
    "silk": lambda: apps.get_model("silk.SQLQuery").objects.filter(query__contains="pgbroker").exists(),
    "debug_toolbar": lambda: getattr(connection, "_djdt_logger", None) is not None,
    "sqlcommenter": lambda: "framework=" in select("select current_query()"),
}
