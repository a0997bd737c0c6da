"""The types of steps, cursors and signal payloads. The DDL is in ``sql/0039_value_types.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add a column to ``job_step`` and to ``signal``. No row is read."""

    dependencies = [("django_pgbroker", "0038_enqueue_defaults")]

    operations = [
        SchemaChange(
            "0039_value_types",
            migration="0039_value_types",
            locks=["job_step", "signal"],
            state_operations=[
                migrations.AddField("jobstep", "result_types", models.JSONField(blank=True, null=True)),
                migrations.AddField("signal", "payload_types", models.JSONField(blank=True, null=True)),
            ],
        )
    ]
