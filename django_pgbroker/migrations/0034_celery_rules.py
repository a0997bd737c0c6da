"""Celery's name for the default queue, and strict priorities. The DDL is in ``sql/0034_celery_rules.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add a column to ``queue`` and replace a function. No job is read."""

    dependencies = [("django_pgbroker", "0033_job_type_history")]

    operations = [
        SchemaChange(
            "0034_celery_rules",
            migration="0034_celery_rules",
            state_operations=[migrations.AddField("queue", "celery_name", models.TextField(blank=True, null=True))],
        )
    ]
