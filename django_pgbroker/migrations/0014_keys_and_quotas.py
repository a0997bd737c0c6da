"""Deduplication keys and enqueue quotas. The DDL is in ``sql/0014_keys_and_quotas.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange

_BROKER = {"managed": False, "required_db_vendor": "postgresql"}


class Migration(migrations.Migration):
    """Add the tables ``job_key`` and ``enqueue_count``, and the index ``job_tenant``."""

    dependencies = [("django_pgbroker", "0013_limits")]

    operations = [
        SchemaChange(
            "0014_keys_and_quotas",
            migration="0014_keys_and_quotas",
            state_operations=[
                migrations.CreateModel(
                    name="JobKey",
                    fields=[
                        ("id", models.UUIDField(primary_key=True, serialize=False)),
                        ("job_id", models.BigIntegerField(blank=True, null=True)),
                        ("held_until", models.DateTimeField()),
                        ("request", models.UUIDField(blank=True, null=True)),
                    ],
                    options={"db_table": '"pgbroker"."job_key"', **_BROKER},
                ),
                migrations.CreateModel(
                    name="EnqueueCount",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("expires_at", models.DateTimeField()),
                        ("jobs", models.IntegerField()),
                    ],
                    options={"db_table": '"pgbroker"."enqueue_count"', **_BROKER},
                ),
            ],
        )
    ]
