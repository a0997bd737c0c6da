"""The unmanaged models match their PostgreSQL tables, which Django itself never checks."""

from io import StringIO

import pytest
from django.apps import apps
from django.core.management import call_command
from django.db import connection, models

from tests.factories import (
    ArchivedJobFactory,
    ExecutionFactory,
    JobFactory,
    JobProgressFactory,
    JobStepFactory,
    WorkerFactory,
)
from tests.messages import mentions

MODELS = list(apps.get_app_config("django_pgbroker").get_models())
CONCRETE = [model for model in MODELS if not model._meta.proxy]

COLUMNS = """
select attname, replace(format_type(atttypid, atttypmod), ',', ', '), not attnotnull
from pg_attribute
where attrelid = %s::regclass and attnum > 0 and not attisdropped
"""


def columns_of_model(model: type[models.Model]) -> set[tuple[str, str | None, bool]]:
    return {(field.column, field.db_type(connection), field.null) for field in model._meta.fields if field.column}


def columns_of_table(table: str) -> set[tuple[str, str, bool]]:
    with connection.cursor() as cursor:
        cursor.execute(COLUMNS, [table])
        return set(cursor.fetchall())


@pytest.mark.django_db
@pytest.mark.parametrize("model", CONCRETE, ids=lambda model: model.__name__)
def test_model_and_table_agree_on_columns_types_and_nullability(model: type[models.Model]) -> None:
    assert columns_of_model(model) == columns_of_table(model._meta.db_table)


@pytest.mark.django_db
def test_every_table_has_a_model_and_every_model_a_table() -> None:
    with connection.cursor() as cursor:
        cursor.execute(
            'select format(\'"pgbroker"."%s"\', relname) from pg_class'
            " where relnamespace = 'pgbroker'::regnamespace and relkind in ('r', 'p') and not relispartition"
        )
        tables = [name for (name,) in cursor.fetchall()]

    assert sorted(tables) == sorted(model._meta.db_table for model in CONCRETE)


@pytest.mark.parametrize("model", MODELS, ids=lambda model: model.__name__)
def test_every_model_is_unmanaged_and_requires_postgresql(model: type[models.Model]) -> None:
    concrete = model._meta.concrete_model._meta

    assert (concrete.managed, concrete.required_db_vendor) == (False, "postgresql")


@pytest.mark.django_db
def test_schema_has_no_foreign_key_constraints() -> None:
    with connection.cursor() as cursor:
        cursor.execute(
            "select conrelid::regclass::text from pg_constraint where contype = 'f'"
            " and (connamespace = 'pgbroker'::regnamespace"
            "   or confrelid in (select oid from pg_class where relnamespace = 'pgbroker'::regnamespace))"
        )
        assert cursor.fetchall() == []


@pytest.mark.django_db
def test_no_migration_is_missing() -> None:
    output = StringIO()

    call_command("makemigrations", "django_pgbroker", check=True, dry_run=True, stdout=output)

    assert "No changes detected" in output.getvalue()


@pytest.mark.django_db
@pytest.mark.parametrize(
    "factory",
    [JobFactory, ArchivedJobFactory, ExecutionFactory, WorkerFactory, JobProgressFactory],
    ids=lambda factory: factory.__name__,
)
def test_row_can_be_read_back_and_has_custom_str(factory: type[JobFactory]) -> None:
    made = factory()

    found = type(made).objects.get(pk=made.pk)

    assert str(found) == str(made)
    assert str(found) not in ("", f"{type(made).__name__} object ({made.pk})")


@pytest.mark.django_db
def test_step_and_cursor_can_be_read_back_and_have_custom_str() -> None:
    for name, shown in (("load", "load"), ("", "cursor")):
        made = JobStepFactory(job_id=7, name=name)
        found = type(made).objects.get(pk=(7, name))
        assert found.result == {"rows": 7}
        assert mentions(found, shown, 7)


@pytest.mark.django_db
@pytest.mark.parametrize(("table", "fillfactor"), [("job", "70"), ("job_payload", "100")])
def test_live_tables_have_the_documented_storage_settings(table, fillfactor):
    with connection.cursor() as cursor:
        cursor.execute("select unnest(reloptions) from pg_class where oid = %s::regclass", [f"pgbroker.{table}"])
        options = dict(option.split("=") for (option,) in cursor.fetchall())

    assert options.get("fillfactor", "100") == fillfactor
    assert options["autovacuum_vacuum_threshold"] == "1000"
    assert options["autovacuum_vacuum_scale_factor"] == "0.02"
    assert options["autovacuum_vacuum_cost_delay"] == "1"
