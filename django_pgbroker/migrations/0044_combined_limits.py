"""Turns, pauses and waiting chunks on the keys of limits. The DDL is in ``sql/0044_combined_limits.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add columns to ``limit_key`` and ``limit_job_type``, and read ``job`` once to index it."""

    dependencies = [("django_pgbroker", "0043_workflow_times")]

    operations = [
        SchemaChange(
            "0044_combined_limits",
            migration="0044_combined_limits",
            locks=["job", "limit_key", "limit_job_type"],
            state_operations=[
                migrations.AddField("limitjobtype", "has_cost", models.BooleanField(db_default=False)),
                migrations.AddField("limitjobtype", "pauses_on_retry_after", models.BooleanField(db_default=False)),
                migrations.AddField("limitkey", "mean_cost", models.FloatField(blank=True, null=True)),
                migrations.AddField("limitkey", "paused_until", models.DateTimeField(blank=True, null=True)),
                migrations.AddField("limitkey", "turns", models.JSONField(blank=True, null=True)),
                migrations.AddField("limitkey", "last_tenant_id", models.BigIntegerField(blank=True, null=True)),
                migrations.AddField("limitkey", "leader_id", models.BigIntegerField(blank=True, null=True)),
            ],
        )
    ]
