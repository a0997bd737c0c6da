"""Alerts. The DDL is in ``sql/0027_alerts.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the tables ``alert`` and ``alert_channel``. No existing table is locked or read."""

    dependencies = [("django_pgbroker", "0026_job_logs")]

    operations = [
        SchemaChange(
            "0027_alerts",
            migration="0027_alerts",
            state_operations=[
                migrations.CreateModel(
                    name="AlertState",
                    fields=[
                        (
                            "pk",
                            models.CompositePrimaryKey(
                                "kind", "subject", blank=True, editable=False, primary_key=True, serialize=False
                            ),
                        ),
                        ("kind", models.TextField()),
                        ("subject", models.TextField()),
                        ("details", models.JSONField()),
                        ("occurred_at", models.DateTimeField(null=True)),
                        ("raised_at", models.DateTimeField(null=True)),
                        ("unsent", models.JSONField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."alert"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
                migrations.CreateModel(
                    name="AlertChannel",
                    fields=[
                        ("name", models.TextField(primary_key=True, serialize=False)),
                        ("paused_until", models.DateTimeField()),
                        ("pause", models.DurationField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."alert_channel"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
            ],
        )
    ]
