"""Celery's own workers. The DDL is in ``sql/0031_celery_workers.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add columns to ``job`` and ``worker``, without reading them, and two tables for control commands and events."""

    dependencies = [("django_pgbroker", "0030_tenant_retention")]

    operations = [
        SchemaChange(
            "0031_celery_workers",
            migration="0031_celery_workers",
            locks=["job", "worker"],
            state_operations=[
                migrations.AddField("job", "succeeded_token", models.BigIntegerField(blank=True, null=True)),
                migrations.AddField("worker", "is_celery", models.BooleanField(db_default=False)),
                migrations.CreateModel(
                    name="CelerySubscription",
                    fields=[
                        (
                            "pk",
                            models.CompositePrimaryKey(
                                "subscriber", "queue", blank=True, editable=False, primary_key=True, serialize=False
                            ),
                        ),
                        ("subscriber", models.TextField()),
                        ("queue", models.TextField()),
                        ("exchange", models.TextField()),
                        ("pattern", models.TextField()),
                        ("expires_at", models.DateTimeField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."celery_subscription"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
                migrations.CreateModel(
                    name="CeleryMessage",
                    fields=[
                        (
                            "pk",
                            models.CompositePrimaryKey(
                                "subscriber", "id", blank=True, editable=False, primary_key=True, serialize=False
                            ),
                        ),
                        ("id", models.BigIntegerField()),
                        ("expires_at", models.DateTimeField()),
                        ("subscriber", models.TextField()),
                        ("queue", models.TextField()),
                        ("body", models.TextField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."celery_message"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
            ],
        )
    ]
