"""Convert what earlier releases stored in another shape. The SQL is in ``sql/0041_old_shapes.sql``."""

from django.db import migrations, models, router
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.db.migrations.state import StateApps

from django_pgbroker.migrations._schema_change import SchemaChange

#: The verbose names that migration 0022 replaced.
FORMER_NAMES = {
    "change of a circuit breaker",
    "ending to be told",
    "member of an error group",
    "minute of statistics",
    "name of a job",
    "progress of a job",
    "step of a job",
    "uncounted error",
    "uncounted members of a run group",
}


def rename_permissions(apps: StateApps, schema_editor: BaseDatabaseSchemaEditor) -> None:
    """Django never renames a permission. This doesn't depend on ``auth``, which a project need not install."""
    try:
        permission = apps.get_model("auth", "Permission")
    except LookupError:
        return
    alias = schema_editor.connection.alias
    if not router.allow_migrate_model(alias, permission):
        return
    rows = permission.objects.using(alias).filter(content_type__app_label="django_pgbroker")
    for action in ("add", "change", "delete", "view"):
        former = rows.filter(name__in=[f"Can {action} {name}" for name in FORMER_NAMES])
        for pk, model in former.values_list("pk", "content_type__model"):
            name = apps.get_model("django_pgbroker", model)._meta.verbose_name_raw
            rows.filter(pk=pk).update(name=f"Can {action} {name}")


class Migration(migrations.Migration):
    dependencies = [("django_pgbroker", "0040_worker_delays")]

    operations = [
        # First, because Django takes a while to build the models, and the next operation blocks workers.
        migrations.RunPython(rename_permissions, migrations.RunPython.noop),
        SchemaChange(
            "0041_old_shapes",
            migration="0041_old_shapes",
            locks=["limit_key", "worker"],
            state_operations=[
                migrations.RenameField("rungroup", "culprit_id", "root_cause_id"),
                migrations.AlterField(
                    "rungroup", "root_cause_id", models.BigIntegerField(blank=True, db_column="culprit_id", null=True)
                ),
            ],
        ),
    ]
