"""Concurrency limits, rate limits, sequences and fair queues. The DDL is in ``sql/0013_limits.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.identifiers import IdentifierList

_BROKER = {"managed": False, "required_db_vendor": "postgresql"}


class Migration(migrations.Migration):
    """Add the tables ``job_limit``, ``limit_job_type`` and ``limit_key``, and the column ``queue.is_fair``."""

    dependencies = [("django_pgbroker", "0012_suspects")]

    operations = [
        SchemaChange(
            "0013_limits",
            migration="0013_limits",
            locks=["job", "queue"],
            state_operations=[
                migrations.AddField("queue", "is_fair", models.BooleanField(default=False)),
                migrations.CreateModel(
                    name="Limit",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("name", models.TextField(verbose_name="name")),
                        ("kind", models.SmallIntegerField(choices=[(1, "concurrency"), (2, "rate"), (3, "weight")])),
                        ("scope", models.SmallIntegerField()),
                        ("target_id", models.BigIntegerField(blank=True, null=True)),
                        ("maximum", models.IntegerField()),
                        ("per_seconds", models.FloatField(blank=True, null=True)),
                        ("burst", models.IntegerField(blank=True, null=True)),
                        ("declared_by", models.TextField(blank=True, null=True)),
                        ("declared_maximum", models.IntegerField(blank=True, null=True)),
                        ("declared_per_seconds", models.FloatField(blank=True, null=True)),
                        ("declared_burst", models.IntegerField(blank=True, null=True)),
                        ("overridden_at", models.DateTimeField(blank=True, null=True)),
                        ("overridden_by", models.TextField(blank=True, null=True)),
                    ],
                    options={
                        "verbose_name": "limit",
                        "verbose_name_plural": "limits",
                        "db_table": '"pgbroker"."job_limit"',
                        "ordering": ("name", "kind"),
                        "permissions": [("set_limit", "Can set limit")],
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="LimitJobType",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("key_pattern", models.TextField()),
                        ("key_arguments", models.JSONField()),
                        ("defaults", models.JSONField()),
                        ("cost", models.IntegerField()),
                        ("cost_argument", models.TextField(blank=True, null=True)),
                        ("is_per_tenant", models.BooleanField()),
                    ],
                    options={"db_table": '"pgbroker"."limit_job_type"', **_BROKER},
                ),
                migrations.CreateModel(
                    name="LimitKey",
                    fields=[
                        ("id", models.BigIntegerField(primary_key=True, serialize=False)),
                        ("key", models.TextField()),
                        ("job_ids", IdentifierList(default=list)),
                        ("tokens", models.FloatField(blank=True, null=True)),
                        ("next_cost", models.FloatField(default=1)),
                        ("used_at", models.DateTimeField(db_default=Clock())),
                        ("wake_at", models.DateTimeField(blank=True, null=True)),
                        ("wake_queue_id", models.BigIntegerField(blank=True, null=True)),
                    ],
                    options={"db_table": '"pgbroker"."limit_key"', **_BROKER},
                ),
            ],
        )
    ]
