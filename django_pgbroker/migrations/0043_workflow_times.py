"""Relative deadlines of dependencies, and cancelled run groups. The DDL is in ``sql/0043_workflow_times.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add a column to ``job_dependency`` and to ``run_group``. Both are locked while the first is read once."""

    dependencies = [("django_pgbroker", "0042_former_keys")]

    operations = [
        SchemaChange(
            "0043_workflow_times",
            migration="0043_workflow_times",
            locks=["job_dependency", "run_group"],
            state_operations=[
                migrations.AddField("jobdependency", "deadline_seconds", models.FloatField(blank=True, null=True)),
                migrations.AddField("rungroup", "cancelled_at", models.DateTimeField(blank=True, null=True)),
            ],
        )
    ]
