"""Recognize the errors with which a database refuses work for now, and test whether it still does.

Django has no signal for a failed connection, and a backend can raise anything. So the alias is read from the traceback.
"""

from collections.abc import Iterator
from contextlib import closing, suppress
from traceback import walk_tb
from typing import Any

import psycopg
from django.db import DEFAULT_DB_ALIAS, Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.db.utils import DatabaseErrorWrapper

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.directives import Directive
from django_pgbroker.domain.failures.tracebacks import quote_error, walk_leaves
from django_pgbroker.domain.queue_settings import IDS_PER_DATABASE
from django_pgbroker.domain.records import ClaimedJob
from django_pgbroker.domain.refusals import EVERY_JOB_TYPE, DatabaseRefusal, JobTypeKey, Refused
from django_pgbroker.runtime.connections import is_out_of_connections, open_probe
from django_pgbroker.runtime.django_connections import discard_connection
from django_pgbroker.runtime.django_internals import connection_pools
from django_pgbroker.runtime.running_job import running_claim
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

#: For each alias, the job types that have connected to it in this process.
_users: dict[str, set[JobTypeKey]] = {}


def find_refusal(error: BaseException) -> DatabaseRefusal | None:
    """Return the refusal that caused an error, if any. A handler's own directive takes precedence.

    Call this before the failed connection is closed and the traceback is cleared. Later calls return the same.
    """
    causes = [*_walk_causes(error)]
    if known := [vars(each)[_FINDING] for each in causes if _FINDING in vars(each)]:
        finding = known[0]
    elif opened := [(wrapper, each) for each in causes if (wrapper := _find_unopened(each))]:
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
    if wrapper.vendor != "postgresql" or not _is_essential(refusal.alias):
        return None
    try:
        # Always ask, because a pooler accepts logins while its server is down.
        if not (_is_server_read_only(wrapper.connection) and refusal.refused is Refused.WRITE):
            return None
    except psycopg.Error as error:
        refusal = refusal._replace(problem=str(error).strip())
    discard_connection(wrapper)
    return refusal


def _is_our_refused_write(error: BaseException) -> bool:
    """A handler's own write doesn't count, because one that writes to a replica has a bug."""
    # Not isinstance(): an exception can override __class__.
    return issubclass(type(error), BrokerDatabaseError) and any(map(is_write_refused, _walk_causes(error)))


def _is_essential(alias: str | None) -> bool:
    """Jobs wait for these databases. If another is down, their own retries decide."""
    return alias == DEFAULT_DB_ALIAS or alias in get_settings().databases


def _explain_unopened(wrapper: BaseDatabaseWrapper, error: BaseException) -> tuple[Any, ...] | None:
    alias = _find_alias(wrapper)
    if alias and alias in connection_pools(wrapper) and is_out_of_connections(error):
        try:  # Django's pool reports the same timeout whether it is in use or can't connect.
            open_probe(alias).close()
        except psycopg.Error as cause:
            error = cause
    if is_out_of_connections(error):
        return _make_finding(alias, Refused.ANOTHER_CONNECTION, error)
    return _make_finding(alias, Refused.LOGIN, error) if _is_essential(alias) else None


def _explain_write(causes: list[BaseException]) -> tuple[Any, ...] | None:
    error = next(filter(is_write_refused, causes))
    owners = [owner for each in causes for _, owner in _list_calls(each)]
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
    users = _users.get(alias, ()) if alias and refused is not Refused.WRITE else ()
    return alias, refused.value, problem, [*users]


def _find_alias(wrapper: BaseDatabaseWrapper) -> str | None:
    """A copy of a connection keeps its alias, even if it is pointed at another database."""
    if wrapper.alias not in connections:
        return None
    declared = connections[wrapper.alias].settings_dict
    is_same = all(wrapper.settings_dict.get(key) == declared[key] for key in ("NAME", "HOST", "PORT"))
    return wrapper.alias if is_same else None


def _find_unopened(error: BaseException) -> BaseDatabaseWrapper | None:
    """Return the connection whose ``connect()`` raised the error. Receivers of its signal run once it is open."""
    wrapper = None
    for name, owner in _list_calls(error):
        if owner is connection_created:
            wrapper = None
        elif name == "connect" and issubclass(type(owner), BaseDatabaseWrapper):
            wrapper = wrapper or owner
    return wrapper


def _list_calls(error: BaseException) -> list[tuple[str, Any]]:
    """Return the name and the ``self`` of each function in the traceback, the outermost first."""
    return [(frame.f_code.co_name, frame.f_locals.get("self")) for frame, _ in walk_tb(error.__traceback__)]


def _walk_causes(error: BaseException | None) -> Iterator[BaseException]:
    for _ in range(_MAX_CAUSES):
        if error is None or issubclass(type(error), Directive):
            break
        yield error
        error = error.__cause__


def _note_user(connection: BaseDatabaseWrapper, **_: Any) -> None:
    if claim := running_claim.get():
        _users.setdefault(connection.alias, set()).add(identify_type(claim))


def identify_type(claim: ClaimedJob) -> JobTypeKey:
    return claim.id // IDS_PER_DATABASE, claim.job_type_id


connection_created.connect(_note_user)
