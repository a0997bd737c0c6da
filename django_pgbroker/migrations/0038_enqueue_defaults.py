"""Defaults and size limits in the SQL function ``pgbroker.enqueue``. The DDL is in ``sql/``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add a nullable column to ``job_type``, which is locked but not rewritten."""

    dependencies = [("django_pgbroker", "0037_history_keys")]

    operations = [
        SchemaChange(
            "0038_enqueue_defaults",
            migration="0038_enqueue_defaults",
            state_operations=[
                migrations.AddField("jobtype", "enqueue_defaults", models.JSONField(blank=True, null=True))
            ],
        )
    ]
