"""Workflows; the DDL is in ``sql/0007_workflows.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.clock import Clock

_BROKER = {"managed": False, "required_db_vendor": "postgresql"}


class Migration(migrations.Migration):
    """Add dependency policies, run group counters, job names and signals."""

    dependencies = [("django_pgbroker", "0006_failures")]

    operations = [
        SchemaChange(
            "0007_workflows",
            migration="0007_workflows",
            state_operations=[
                migrations.AddField("jobdependency", "signal", models.TextField(null=True, blank=True)),
                migrations.AddField("jobdependency", "wanted", models.JSONField(null=True, blank=True)),
                migrations.AddField("jobdependency", "is_deferred", models.BooleanField(default=False)),
                migrations.AddField("jobdependency", "callback", models.SmallIntegerField(null=True, blank=True)),
                migrations.AddField("jobdependency", "deadline_at", models.DateTimeField(null=True, blank=True)),
                migrations.AddField("jobdependency", "on_failure", models.SmallIntegerField(default=0)),
                migrations.AddField("jobdependency", "failed_at", models.DateTimeField(null=True, blank=True)),
                migrations.AddField("jobdependency", "reason", models.TextField(null=True, blank=True)),
                migrations.AddField("rungroup", "is_chain", models.BooleanField(default=False)),
                migrations.AddField("rungroup", "threshold", models.FloatField(null=True, blank=True)),
                migrations.AddField("rungroup", "fails_when_empty", models.BooleanField(default=False)),
                migrations.AddField("rungroup", "at_deadline", models.SmallIntegerField(default=0)),
                migrations.AddField("rungroup", "cancelled_count", models.BigIntegerField(default=0)),
                migrations.AddField("rungroup", "expired_count", models.BigIntegerField(default=0)),
                migrations.AddField("rungroup", "ended_at", models.DateTimeField(null=True, blank=True)),
                migrations.AddField("rungroup", "culprit_id", models.BigIntegerField(null=True, blank=True)),
                migrations.AddField("rungroup", "reason", models.TextField(null=True, blank=True)),
                migrations.AddField("archivedjob", "culprit_id", models.BigIntegerField(null=True, blank=True)),
                migrations.CreateModel(
                    name="JobName",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("name", models.TextField()),
                        ("job_id", models.BigIntegerField()),
                        ("created_at", models.DateTimeField(db_default=Clock())),
                    ],
                    options={
                        "verbose_name": "name of a job",
                        "verbose_name_plural": "names of jobs",
                        "db_table": '"pgbroker"."job_name"',
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="ParentEnding",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("job_id", models.BigIntegerField(blank=True, null=True)),
                        ("told_to", models.BigIntegerField(default=0)),
                    ],
                    options={
                        "verbose_name": "ending to be told",
                        "verbose_name_plural": "endings to be told",
                        "db_table": '"pgbroker"."parent_ending"',
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="RunGroupDelta",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("members", models.BigIntegerField(default=0)),
                        ("completed", models.BigIntegerField(default=0)),
                        ("failed", models.BigIntegerField(default=0)),
                        ("cancelled", models.BigIntegerField(default=0)),
                        ("expired", models.BigIntegerField(default=0)),
                        ("culprit_id", models.BigIntegerField(blank=True, null=True)),
                    ],
                    options={
                        "verbose_name": "uncounted members of a run group",
                        "verbose_name_plural": "uncounted members of run groups",
                        "db_table": '"pgbroker"."run_group_delta"',
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="Signal",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("name", models.TextField()),
                        ("payload", models.JSONField(blank=True, null=True)),
                        ("sent_at", models.DateTimeField(db_default=Clock())),
                        ("sent_by", models.TextField(blank=True, null=True)),
                    ],
                    options={
                        "verbose_name": "signal",
                        "verbose_name_plural": "signals",
                        "db_table": '"pgbroker"."signal"',
                        "permissions": [
                            ("send_signal", "Can send signal"),
                        ],
                        **_BROKER,
                    },
                ),
                migrations.AlterModelOptions(
                    name="rungroup",
                    options={
                        **_BROKER,
                        "permissions": [
                            ("cancel_run_group", "Can cancel run group"),
                            ("redrive_run_group", "Can redrive run group"),
                            ("seal_run_group", "Can seal run group"),
                        ],
                        "verbose_name": "run group",
                        "verbose_name_plural": "run groups",
                    },
                ),
            ],
        )
    ]
