"""Valid database configurations. Each changes a settings dict that starts with one PostgreSQL database."""

from copy import deepcopy
from pathlib import Path

import psycopg
from django.db.backends.postgresql.psycopg_any import IsolationLevel

ROLE = "pgbroker_tests_owner"


def keys(**values):
    return lambda settings: settings["DATABASES"]["default"].update(values)


def options(**values):
    return lambda settings: settings["DATABASES"]["default"]["OPTIONS"].update(values)


def on_server(**created):
    """Return a configuration that only affects how the test creates the database."""

    def configure(settings):
        pass

    configure.created = created
    return configure


def credentials_from(method):
    def configure(settings):
        database = settings["DATABASES"]["default"]
        login = {method: database["USER"]}
        database.update(ENGINE="tests.database_configurations.project.backend", USER="placeholder", CREDENTIALS=login)

    return configure


def pool_with_credentials(settings):
    database = settings["DATABASES"]["default"]
    user, database["USER"] = database["USER"], "placeholder"

    class Authenticated(psycopg.Connection):
        @classmethod
        def connect(cls, *args, **kwargs):
            return super().connect(*args, **{**kwargs, "user": user})

    database["OPTIONS"]["pool"] = {"connection_class": Authenticated, "min_size": 1, "max_size": 12}


def service(settings):
    """The test sets PGSERVICEFILE."""
    database = settings["DATABASES"]["default"]
    passfile = Path(settings["FOLDER"], "pgpass")
    passfile.write_text(f"*:*:*:*:{database['PASSWORD']}\n")
    passfile.chmod(0o600)
    database.update(NAME="", USER="", PASSWORD="", HOST="", PORT="")
    database["OPTIONS"].update(service="shop", passfile=str(passfile))


def several_hosts(settings):
    database = settings["DATABASES"]["default"]
    database["HOST"] = f"{settings['FOLDER']},{database['HOST']}"
    database["OPTIONS"]["target_session_attrs"] = "read-write"


def naive_times(settings):
    settings.update(USE_TZ=False, TIME_ZONE="Europe/Berlin")


def sqlite(settings, name):
    path = str(Path(settings["FOLDER"], name))
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": path, "OPTIONS": {"timeout": 60}}


def second_vendor(settings):
    settings["DATABASES"]["other"] = sqlite(settings, "other")


def separate_jobs_database(make_default):
    def configure(settings):
        settings["DATABASES"] = {"default": make_default(settings), "jobs": settings["DATABASES"]["default"]}
        settings["PGBROKER"]["DATABASE"] = "jobs"

    return configure


class ReplicaRouter:
    def db_for_read(self, model, **hints):
        return "replica"

    def db_for_write(self, model, **hints):
        return "default"

    def allow_migrate(self, db, app_label, model_name=None, **hints):
        return db != "replica"


def replica(settings):
    """A replica so far behind that it has no tables, so that every read from it fails."""
    settings["DATABASES"]["replica"] = {**deepcopy(settings["DATABASES"]["default"]), "NAME": "postgres"}
    settings["DATABASES"]["replica"]["TEST"] = {"MIRROR": "default"}
    settings["DATABASE_ROUTERS"] = [f"{__name__}.ReplicaRouter"]


CONFIGURATIONS = {
    "atomic_requests": keys(ATOMIC_REQUESTS=True),
    "no_autocommit": keys(AUTOCOMMIT=False),
    "persistent": keys(CONN_MAX_AGE=None),
    "health_checks": keys(CONN_HEALTH_CHECKS=True),
    "time_zone": keys(TIME_ZONE="America/New_York"),
    "naive_times": naive_times,
    "client_cursors": keys(DISABLE_SERVER_SIDE_CURSORS=True),
    "test": keys(TEST={"NAME": "unused", "TEMPLATE": "template0"}),
    "service": service,
    "several_hosts": several_hosts,
    "libpq": options(
        application_name="shop", fallback_application_name="fallback", connect_timeout=30, keepalives=0,
        keepalives_idle=60, keepalives_interval=9, keepalives_count=9, tcp_user_timeout=0, sslmode="prefer",
        client_encoding="LATIN1",
    ),
    "startup_options": options(options="-c search_path=nowhere,public -c statement_timeout=50s -c TimeZone=Asia/Tokyo"),
    "repeatable_read": options(isolation_level=IsolationLevel.REPEATABLE_READ),
    "serializable": options(isolation_level=IsolationLevel.SERIALIZABLE),
    "serializable_database": on_server(default_transaction_isolation="serializable"),
    "assume_role": options(assume_role=ROLE),
    "server_side_binding": options(server_side_binding=True),
    "prepare_threshold": options(prepare_threshold=0),
    "cursor_factory": options(cursor_factory=psycopg.Cursor),
    "pool": options(pool=True),
    "pool_with_credentials": pool_with_credentials,
    "latin1": on_server(encoding="LATIN1"),
    "sql_ascii": on_server(encoding="SQL_ASCII"),
    "credentials_in_connect": credentials_from("get_new_connection"),
    "credentials_in_params": credentials_from("get_connection_params"),
    "replica": replica,
    "second_vendor": second_vendor,
    "sqlite_default": separate_jobs_database(lambda settings: sqlite(settings, "default")),
    "empty_default": separate_jobs_database(lambda settings: {}),
}  # fmt: skip
