"""Convert what earlier releases stored in another shape. The SQL is in ``sql/0041_old_shapes.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    dependencies = [("django_pgbroker", "0040_worker_delays")]

    operations = [
        SchemaChange(
            "0041_old_shapes",
            migration="0041_old_shapes",
            state_operations=[
                migrations.RenameField("rungroup", "culprit_id", "root_cause_id"),
                migrations.AlterField(
                    "rungroup", "root_cause_id", models.BigIntegerField(blank=True, db_column="culprit_id", null=True)
                ),
            ],
        ),
    ]
