"""Recognize the errors with which a database refuses work for now, and test whether it still does.

Django has no signal for a failed connection, and a backend can raise anything. So the alias is read from the traceback.
"""

from collections.abc import Iterator
from contextlib import closing, suppress
from contextvars import Context
from itertools import product
from traceback import walk_tb
from types import FrameType
from typing import Any

import psycopg
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.db.utils import DatabaseErrorWrapper

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.directives import Directive
from django_pgbroker.domain.failures.tracebacks import quote_error, walk_leaves
from django_pgbroker.domain.refusals import EVERY_JOB_TYPE, DatabaseRefusal, Refused
from django_pgbroker.runtime.db.alias_users import list_users
from django_pgbroker.runtime.db.connections import is_out_of_connections, open_probe
from django_pgbroker.runtime.db.django_connections import discard_connection
from django_pgbroker.runtime.db.network_timeouts import resolve_options
from django_pgbroker.runtime.django_internals import connection_pools
from django_pgbroker.store.errors import BrokerDatabaseError, find_sqlstate, is_read_only
from django_pgbroker.store.gateway import run_directly
from django_pgbroker.store.statement import ON_PRIMARY

_DISK_FULL = "53100"
_MAX_CAUSES = 10

#: The attribute in which an exception keeps the result. Its values are plain, because Celery can pickle them.
_FINDING = "_pgbroker_refusal"

#: ``reset_val`` ignores what the session or its transaction has set.
_IS_READ_ONLY = (
    "select pg_is_in_recovery() or reset_val = 'on' from pg_settings where name = 'default_transaction_read_only'"
)


def find_refusal(error: BaseException) -> DatabaseRefusal | None:
    """Return the refusal that caused an error, if any. A handler's own directive takes precedence.

    Call this before the failed connection is closed and the traceback is cleared. Later calls return the same.
    """
    causes = [*_walk_causes(error)]
    if known := [vars(each)[_FINDING] for each in causes if _FINDING in vars(each)]:
        finding = known[0]
    elif opened := [(frame, each) for each in causes if (frame := _find_unopened(each))]:
        finding = _explain_unopened(*opened[0])
    elif any(map(_is_our_refused_write, causes)):
        finding = _explain_write(causes)
    elif full := [each for each in causes if issubclass(type(each), Error) and is_out_of_connections(each)]:
        finding = _make_finding(None, Refused.ANOTHER_CONNECTION, full[0])
    else:
        return None
    vars(error)[_FINDING] = finding
    return DatabaseRefusal(finding[0], Refused(finding[1]), finding[2], frozenset(finding[3])) if finding else None


def examine_error(error: BaseException) -> DatabaseRefusal | None:
    """Return the first refusal in an error or a group of errors. This never raises, whatever the error's class does."""
    with suppress(Exception):
        return next(filter(None, [*map(find_refusal, walk_leaves(error))]), None)
    return None


def examine_task_error(error: BaseException | None) -> DatabaseRefusal | None:
    """Like ``examine_error()``, but also find a refusal that a Celery task was handling, or retries for.

    That doesn't change the task's outcome. It only keeps the next tasks from failing too.
    """
    with suppress(Exception):
        for _ in range(_MAX_CAUSES):
            if error is None:
                break
            if refusal := examine_error(error):
                return refusal
            error = error.__cause__ or error.__context__
    return None


def find_related_alias(error: BaseException) -> str | None:
    """If Django has failed to log in on any alias, return the first essential one whose database has the same name."""
    with suppress(Exception):
        causes = [each.__cause__ for each in _walk_causes(error) if issubclass(type(each), Error)]
        attempts = [each.pgconn for each in causes if isinstance(each, psycopg.OperationalError) and each.pgconn]
        for attempt, alias in product(attempts, [*get_settings().databases, DEFAULT_DB_ALIAS]):
            if attempt.db.decode(errors="replace") == _find_database_name(alias):
                return alias
    return None


def apply_to_every_job_type(error: BaseException) -> None:
    """Record that the refusal in an error, if there is one, isn't specific to its job."""
    if find_refusal(error):
        vars(error)[_FINDING][-1].append(EVERY_JOB_TYPE)


def is_write_refused(error: BaseException) -> bool:
    return is_read_only(error) or find_sqlstate(error) == _DISK_FULL


def try_again(refusal: DatabaseRefusal) -> DatabaseRefusal | None:
    """Test the alias on this thread's connection, and return its current refusal. The connection stays open.

    A full disk can't be tested. An error that is no refusal is left for the handler to meet.
    """
    assert refusal.alias is not None
    wrapper = connections[refusal.alias]
    try:
        wrapper.ensure_connection()
    except Exception as error:
        discard_connection(wrapper)
        return find_refusal(error)
    if wrapper.vendor != "postgresql" or not is_essential(refusal.alias):
        return None
    try:
        # Always ask, because a pooler accepts logins while its server is down.
        if not (_is_server_read_only(wrapper.connection) and refusal.refused is Refused.WRITE):
            return None
    except psycopg.Error as error:
        refusal = refusal._replace(problem=str(error).strip())
    discard_connection(wrapper)
    return refusal


def try_for_other_process(refusal: DatabaseRefusal) -> DatabaseRefusal | None:
    """Like ``try_again()``, but a login isn't tested through Django's pool, which could lend an open connection."""
    assert refusal.alias is not None
    wrapper = connections[refusal.alias]
    has_pool = wrapper.vendor == "postgresql" and wrapper.settings_dict["OPTIONS"].get("pool")
    if not (has_pool and refusal.refused is Refused.LOGIN):
        return try_again(refusal)
    try:
        with closing(open_probe(refusal.alias)) as connection:
            _is_server_read_only(connection)  # A pooler accepts logins while its server is down.
    except (psycopg.Error, ImproperlyConfigured) as error:
        refused = Refused.ANOTHER_CONNECTION if is_out_of_connections(error) else Refused.LOGIN
        return refusal._replace(refused=refused, problem=str(error).strip())
    return None


def _is_our_refused_write(error: BaseException) -> bool:
    """A handler's own write doesn't count, because one that writes to a replica has a bug."""
    # Not isinstance(): an exception can override __class__.
    return issubclass(type(error), BrokerDatabaseError) and any(map(is_write_refused, _walk_causes(error)))


def is_essential(alias: str | None) -> bool:
    """Whole job types wait for these databases.

    Another may serve only some of a type's jobs, as one customer's does. If it is full, only the refused job waits. If
    it is down, the job's own retries decide.
    """
    return alias == DEFAULT_DB_ALIAS or alias in get_settings().databases


def _find_database_name(alias: str) -> str | None:
    if connections[alias].vendor != "postgresql":
        return None
    database = connections.settings[alias]
    return database["NAME"] or resolve_options(database).get("dbname")


def _explain_unopened(frame: FrameType, error: BaseException) -> tuple[Any, ...] | None:
    if (wrapper := frame.f_locals.get("self")) is None:  # Celery's apply() has cleared the frames.
        alias = next(filter(_try_login, dict.fromkeys([DEFAULT_DB_ALIAS, *get_settings().databases])), None)
    else:
        alias = _find_alias(wrapper, frame.f_locals.get("conn_params"))
        if alias and wrapper is not connections[alias] and issubclass(type(error), ImproperlyConfigured):
            return None  # The handler has made an invalid copy.
    if alias and alias in connection_pools(connections[alias]) and is_out_of_connections(error):
        error = _try_login(alias) or error  # Django's pool reports the same timeout if it can't connect.
    if is_out_of_connections(error):
        return _make_finding(alias, Refused.ANOTHER_CONNECTION, error)
    return _make_finding(alias, Refused.LOGIN, error) if is_essential(alias) else None


def _try_login(alias: str) -> psycopg.Error | None:
    try:
        if connections[alias].vendor == "postgresql":
            open_probe(alias).close()
    except psycopg.Error as error:
        return error
    return None


def _explain_write(causes: list[BaseException]) -> tuple[Any, ...] | None:
    error = next(filter(is_write_refused, causes))
    owners = [frame.f_locals.get("self") for each in causes for frame, _ in walk_tb(each.__traceback__)]
    wrapper = next((vars(each)["wrapper"] for each in owners if type(each) is DatabaseErrorWrapper), None)
    if wrapper and is_read_only(error) and not _was_server_read_only(wrapper):
        return None
    return _make_finding(wrapper and _find_alias(wrapper), Refused.WRITE, error)


def _was_server_read_only(wrapper: BaseDatabaseWrapper) -> bool:
    """Prefer the session that has failed. After a failover, a new one leads to another server."""
    with suppress(psycopg.Error):
        if wrapper.connection is not None:
            return _is_server_read_only(wrapper.connection)
    with suppress(psycopg.Error), closing(open_probe(wrapper.alias)) as connection:
        return _is_server_read_only(connection)
    return True


def _is_server_read_only(connection: psycopg.Connection[Any]) -> bool:
    return run_directly(connection, ON_PRIMARY + _IS_READ_ONLY).get_value(0, 0) == b"t"


def _make_finding(alias: str | None, refused: Refused, error: BaseException) -> tuple[Any, ...]:
    problem = str(error).strip() if issubclass(type(error), Error | psycopg.Error) else quote_error(error)
    users = list_users(alias) if alias and is_essential(alias) and refused is not Refused.WRITE else []
    return alias, refused.value, problem, users


def _find_alias(wrapper: BaseDatabaseWrapper, params: Any = None) -> str | None:
    """Return ``None`` if the handler has pointed the connection, or a copy of it, at another database."""
    if wrapper.alias not in connections:
        return None
    usual = connections[wrapper.alias]
    if any(wrapper.settings_dict.get(key) != usual.settings_dict[key] for key in ("NAME", "HOST", "PORT")):
        return None
    with suppress(Exception):
        name = params["dbname"]
        if name != usual.settings_dict["NAME"] and name != Context().run(usual.get_connection_params)["dbname"]:
            return None
    return wrapper.alias


def _find_unopened(error: BaseException) -> FrameType | None:
    """Return the call of a connection's ``connect()`` that raised the error. Receivers run once it is open."""
    found = None
    for frame, _ in walk_tb(error.__traceback__):
        code = frame.f_code
        if code.co_name == "send" and frame.f_locals.get("self") is connection_created:
            found = None
        elif code.co_qualname == "BaseDatabaseWrapper.connect" or (
            code.co_name == "connect" and issubclass(type(frame.f_locals.get("self")), BaseDatabaseWrapper)
        ):
            found = frame
    return found


def _walk_causes(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(_MAX_CAUSES):
        if error is None or issubclass(type(error), Directive):
            break
        yield error
        error = error.__cause__
