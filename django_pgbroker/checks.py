"""System checks for the ``PGBROKER`` setting and the job types. ``apps.py`` registers them.

Most commands run the checks, so a feature's code is imported only if the project uses that feature.
"""

import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from itertools import combinations
from pkgutil import resolve_name
from typing import Any

from django.apps import AppConfig, apps
from django.conf import global_settings
from django.conf import settings as django_settings
from django.core.checks import CheckMessage, Error, Info
from django.core.checks import Warning as CheckWarning
from django.db import connections, router

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import ConfigurationError, EncryptionKeyUnavailable, PgbrokerError
from django_pgbroker.domain.failures.retry_by_error import walk_error_policies
from django_pgbroker.domain.options import NO_OPTIONS
from django_pgbroker.domain.pooler_options import find_session_options
from django_pgbroker.domain.sensitive import is_credential_parameter
from django_pgbroker.plugins import import_middleware, load_drop_hook, load_function
from django_pgbroker.registry import declares_schedules, registry
from django_pgbroker.runtime.discovery import find_undiscovered
from django_pgbroker.runtime.django_internals import are_tests_running
from django_pgbroker.runtime.encryption import import_fernet


@registry.without_loading()
def check_settings(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check the settings, and the job types against them, without connecting to a database."""
    try:
        settings = get_settings()
        if hook := settings.retention_policy.before_drop:
            load_drop_hook(hook)
    except ConfigurationError as error:
        return [Error(str(error), hint="Fix the PGBROKER setting.", id="django_pgbroker.E001")]
    messages: list[CheckMessage] = _check_vendor("DATABASE", settings.database)
    if settings.listen_database is not None:
        messages += _check_vendor("LISTEN_DATABASE", settings.listen_database)
    if settings.read_database is not None:
        messages += _check_vendor("READ_DATABASE", settings.read_database)
    for alias in settings.databases[1:]:
        messages += _check_vendor("QUEUE_DATABASES", alias)
    for alias in () if messages or connections[settings.database].vendor != "postgresql" else settings.databases:
        messages += [] if router.allow_migrate(alias, "django_pgbroker") else _check_routers(alias)
        messages += _check_pooled(alias) if settings.transaction_pooler else []
    if settings.has_several_databases:
        messages += _check_distinct(settings.databases) + _check_atomic_jobs()
    messages += _check_encryption()
    if settings.http is not None:
        messages += _check_http(settings.http.hook, settings.http.job_types)
    if settings.refuse_plain_credentials:
        messages += _find_credentials(Error, "django_pgbroker.E020")
    if settings.middleware:
        messages += _check_middleware(settings.middleware)
    if declares_schedules():
        messages += _check_schedules()
    if settings.inline and (settings.celery_beat or declares_schedules()):
        messages.append(
            Info(
                "The project declares schedules, which don't run while PGBROKER['INLINE'] is True.",
                hint="To run them, use PostgreSQL and replace INLINE with WORKER_IN_PROCESS.",
                id="django_pgbroker.I003",
            )
        )
    return messages + _check_error_names()


def check_admin(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Check that the app with the templates of the admin buttons is installed."""
    if not apps.is_installed("django.contrib.admin") or apps.is_installed("admin_extra_buttons") or not _serves_admin():
        return []
    return [
        Error(
            "'admin_extra_buttons' must be in INSTALLED_APPS in order to use the django_pgbroker admin pages.",
            hint="Add 'admin_extra_buttons' to INSTALLED_APPS. The package is installed with django_pgbroker.",
            id="django_pgbroker.E004",
        )
    ]


def _serves_admin() -> bool:
    from django.urls import NoReverseMatch, reverse

    if getattr(django_settings, "ROOT_URLCONF", None):
        with suppress(NoReverseMatch):
            reverse("admin:index")
            return "django_pgbroker.admin" in sys.modules  # The URLconf may be the first to import it.
    return False


def check_job_modules(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Warn about jobs in modules that workers don't import."""
    if not (modules := sorted(set(find_undiscovered()))):
        return []
    listed = get_settings().job_modules
    return [
        CheckWarning(
            "This module defines jobs but is not imported at startup, so workers may not run them.",
            hint=f"Set PGBROKER['JOB_MODULES'] to {[*listed, 'jobs']}."
            if "jobs" not in listed and "jobs" in module.split(".")[1:]
            else f"Move them to the app's jobs.py, or set PGBROKER['JOB_MODULES'] to {[*listed, module]}.",
            obj=module,
            id="django_pgbroker.W009",
        )
        for module in modules
    ]


def check_fixture_commands(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Warn if an earlier app hides the commands that keep jobs out of fixtures and out of the next test."""
    from django_pgbroker.management.overrides import find_replacing_app

    return [
        CheckWarning(
            f"The {name} command of {app!r} replaces that of django_pgbroker, so it doesn't {action} the job tables.",
            hint=f"List 'django_pgbroker' before {app!r} in INSTALLED_APPS. Both commands then apply.",
            id="django_pgbroker.W030",
        )
        for name, action in (("dumpdata", "skip"), ("loaddata", "skip"), ("flush", "handle"))
        if (app := find_replacing_app(name))
    ]


@registry.without_loading()
def check_credentials(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Warn about arguments that look like credentials and are stored in plain text."""
    return _find_credentials(CheckWarning, "django_pgbroker.W020")


def check_inline(app_configs: Sequence[AppConfig] | None, **_: Any) -> list[CheckMessage]:
    """Warn about inline mode in production."""
    if not get_settings().inline:
        return []
    return [
        CheckWarning(
            "PGBROKER['INLINE'] is True. Jobs delay the request that enqueues them, and are lost if the process stops.",
            hint="In production, turn INLINE off and run 'manage.py pgbroker_worker' on PostgreSQL.",
            id="django_pgbroker.W023",
        )
    ]


def _find_credentials(level: type[Error | CheckWarning], check_id: str) -> list[CheckMessage]:
    return [
        level(
            f"Argument {each.name!r} of job type {job_type.name!r} looks like a credential but is stored unencrypted.",
            hint=f"Add sensitive=[{each.name!r}] to the job type, or pass a reference to the secret.",
            id=check_id,
        )
        for job_type in registry.all()
        for each in job_type.signature.parameters
        if each.name not in job_type.sensitive and is_credential_parameter(each)
    ]


def _check_http(hook: str, job_types: Iterable[str]) -> list[CheckMessage]:
    """Check that the hook and the job types of the HTTP API exist."""
    from django_pgbroker.http.access import load_hook

    try:
        load_hook(hook)
        for name in sorted(job_types):
            registry.get(name)
    except PgbrokerError as error:
        return [Error(str(error), hint="Fix PGBROKER['HTTP'].", id="django_pgbroker.E001")]
    return []


def _check_encryption() -> list[CheckMessage]:
    """Only a warning, because a process may be denied the keys on purpose. The key function is not called."""
    users = [each.name for each in registry.all() if each.sensitive]
    if not users or (hint := _find_encryption_problem()) is None:
        return []
    message = f"Job type {users[0]!r} has sensitive arguments, which this process cannot encrypt or decrypt."
    return [CheckWarning(message, hint=hint, id="django_pgbroker.W021")]


def _find_encryption_problem() -> str | None:
    keys = get_settings().encryption_keys
    try:
        import_fernet()
        if isinstance(keys, str):
            load_function("ENCRYPTION_KEYS", keys)
    except (ConfigurationError, EncryptionKeyUnavailable) as error:
        return str(error)
    return None if keys else "Set PGBROKER['ENCRYPTION_KEYS'] to a list of keys or the dotted path of a function."


def _check_middleware(paths: Sequence[str]) -> list[CheckMessage]:
    """Check that each middleware can be imported and instantiated, and supports the sync and async handlers."""
    from django_pgbroker.worker.handlers.middleware import load_chain, supports_handler

    chain = load_chain()
    for is_async in (False, True):
        users = [job_type for job_type in registry.all() if job_type.is_async == is_async]
        if chain is None or not users:
            continue
        try:
            unfit = [path for path in paths if not supports_handler(import_middleware(path), is_async=is_async)]
            if not unfit:
                chain.require(users)
        except ConfigurationError as error:
            return [Error(str(error), hint="Fix PGBROKER['MIDDLEWARE'].", id="django_pgbroker.E003")]
        if unfit:
            kind = "async" if is_async else "sync"
            return [
                CheckWarning(
                    f"{unfit[0]!r} in PGBROKER['MIDDLEWARE'] does not support {kind} handlers. Workers that run job "
                    f"type {users[0].name!r} will not start.",
                    hint=f"Set {kind}_capable = True on the middleware, or start workers with --exclude-types.",
                    id="django_pgbroker.W003",
                )
            ]
    return []


def _check_schedules() -> list[CheckMessage]:
    """Check that schedule names are unique and their jobs are valid. Invalid jobs only warn, so ``migrate`` runs."""
    from django_pgbroker.operations.schedules.occurrences import check_target
    from django_pgbroker.operations.schedules.sync import list_declared

    try:
        declared = list_declared()
    except ConfigurationError as error:
        return [Error(str(error), hint="Schedule names must be unique within a tenant.", id="django_pgbroker.E005")]
    messages: list[CheckMessage] = []
    for each in declared:
        try:
            check_target(each.spec, each.tenant, each.name)
        except PgbrokerError as error:
            messages.append(
                CheckWarning(
                    f"{each.place} cannot be synced: {error}",
                    hint="This schedule is skipped until you fix it. Other schedules are still synced.",
                    id="django_pgbroker.W004",
                )
            )
    return messages


def _check_error_names() -> list[CheckMessage]:
    """Warn about misspelled exception paths, which never match. The class may exist only where workers run."""
    settings = get_settings()
    places = {"PGBROKER['RETRY_ON']": settings.retry_on, "PGBROKER['NO_RETRY_ON']": settings.no_retry_on}
    policies = {"PGBROKER['DEFAULT_RETRY']": settings.default_retry}
    for each in registry.all():
        places[f"retry_on of job type {each.name!r}"] = each.error_rules.retry_on
        places[f"no_retry_on of job type {each.name!r}"] = each.error_rules.no_retry_on
        if each.retry_policy is not settings.default_retry:
            policies[f"job type {each.name!r}"] = each.retry_policy
    for owner, policy in policies.items():
        places[f"ByError of {owner}"] = tuple(name for name, _ in walk_error_policies(policy))
    return [
        CheckWarning(
            f"{place} refers to {name!r}, which {problem}.",
            hint="Fix the dotted path or use the class itself. If the class is created at run time or only installed "
            "on workers, add this check's ID to SILENCED_SYSTEM_CHECKS.",
            id="django_pgbroker.W005",
        )
        for place, names in places.items()
        for name in names
        if isinstance(name, str) and (problem := _find_import_problem(name))
    ]


def _find_import_problem(error_name: str) -> str | None:
    try:
        found = resolve_name(error_name)
    except Exception as error:  # A module can raise anything while it is imported.
        return f"cannot be imported ({error})"
    return None if isinstance(found, type) and issubclass(found, BaseException) else "is not an exception class"


def _check_vendor(key: str, alias: str) -> list[CheckMessage]:
    connection = connections[alias]
    if get_settings().inline and connection.vendor != "unknown":
        return []
    if connection.vendor != "postgresql":
        if connections["default"].vendor != "postgresql" and (are_tests_running() or _has_eager_tasks()):
            return []  # Test settings inherit INSTALLED_APPS. Using the queue still raises an error.
        cause = "has no ENGINE" if connection.vendor == "unknown" else f"uses {connection.vendor}"
        required = "PostgreSQL"
    elif getattr(connection.Database, "__name__", "") == "psycopg2":  # type: ignore[attr-defined]
        cause, required = "uses psycopg2", "psycopg 3"
    else:
        return []
    return [
        Error(
            f"PGBROKER[{key!r}] refers to database {alias!r}, which {cause}. django_pgbroker requires {required}.",
            hint=f"Set PGBROKER[{key!r}] to a database whose ENGINE is 'django.db.backends.postgresql' or a backend "
            "based on it. For development without PostgreSQL, set PGBROKER['INLINE'] to True.",
            id="django_pgbroker.E002",
        )
    ]


def _has_eager_tasks() -> bool:
    """Return whether the settings make Celery's or Django's tasks bypass the queue."""
    tasks = getattr(django_settings, "TASKS", None)
    match tasks is not getattr(global_settings, "TASKS", None) and tasks:  # The default is immediate too.
        case {"default": {"BACKEND": str(path)}} if path.endswith((".ImmediateBackend", ".DummyBackend")):
            return True
    if getattr(django_settings, "CELERY_TASK_ALWAYS_EAGER", False):
        return True
    adapter = sys.modules.get("django_pgbroker.contrib.celery")
    return adapter is not None and any(app.conf.task_always_eager for app in adapter.list_all_apps())


def _check_distinct(aliases: Sequence[str]) -> list[CheckMessage]:
    from django_pgbroker.operations.databases import is_same_database

    return [
        Error(
            f"The aliases {first!r} and {second!r} both store queues, but they refer to the same database.",
            hint=f"Use {first!r} instead of {second!r} in PGBROKER['QUEUE_DATABASES'].",
            id="django_pgbroker.E022",
        )
        for first, second in combinations(aliases, 2)
        if connections[first].vendor == "postgresql" and is_same_database(first, second)
    ]


def _check_atomic_jobs() -> list[CheckMessage]:
    """Mapping a queue must not silently take away a job's exactly-once writes."""
    from django_pgbroker.operations.enqueue.prepare import resolve_options

    settings, messages = get_settings(), list[CheckMessage]()
    for job_type in registry.all():
        with suppress(PgbrokerError):  # Enqueueing reports an invalid queue.
            alias = settings.database_of(resolve_options(job_type, NO_OPTIONS, settings).queue)
            if job_type.is_atomic and alias != settings.database:
                messages.append(
                    CheckWarning(
                        f"Job type {job_type.name!r} has atomic=True, but its queue is in database {alias!r}. Its "
                        f"writes to {settings.database!r} don't commit with the job, and can happen more than once.",
                        hint=f"Use a queue in {settings.database!r}. If the job only writes to {alias!r}, add this "
                        "check's ID to SILENCED_SYSTEM_CHECKS.",
                        id="django_pgbroker.W022",
                    )
                )
    return messages


def _check_routers(alias: str) -> list[CheckMessage]:
    """Only a warning, because another project may migrate the same database."""
    from django_pgbroker.operations.databases import is_same_database

    if any(router.allow_migrate(each, "django_pgbroker") for each in connections if is_same_database(alias, each)):
        return []
    return [
        CheckWarning(
            f"A router in DATABASE_ROUTERS doesn't allow migrating django_pgbroker on {alias!r}, so migrate won't "
            "create its tables.",
            hint=f"Return True from allow_migrate({alias!r}, 'django_pgbroker'), or change PGBROKER['DATABASE'].",
            id="django_pgbroker.W006",
        )
    ]


def _check_pooled(alias: str) -> list[CheckMessage]:
    """Warn about options of Django's own connections that are unsafe behind a pooler in transaction mode."""
    database = connections[alias].settings_dict
    messages: list[CheckMessage] = [
        CheckWarning(
            f"{option!r} in DATABASES[{alias!r}]['OPTIONS'] is not safe behind a pooler in transaction mode, and "
            "PGBROKER['TRANSACTION_POOLER'] is True.",
            hint=hint,
            id="django_pgbroker.W001",
        )
        for option, hint in find_session_options(database).items()
    ]
    if not database.get("DISABLE_SERVER_SIDE_CURSORS"):
        messages.append(
            CheckWarning(
                f"DATABASES[{alias!r}] is behind a pooler in transaction mode, which breaks the server-side cursors "
                "used by QuerySet.iterator().",
                hint=f"Set DATABASES[{alias!r}]['DISABLE_SERVER_SIDE_CURSORS'] to True.",
                id="django_pgbroker.W002",
            )
        )
    return messages
