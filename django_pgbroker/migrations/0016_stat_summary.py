"""Statistics for the dashboard's charts. The DDL is in ``sql/0016_stat_summary.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange

_KEY = ("step_seconds", "queue_id", "starts_at", "measure", "bucket")


class Migration(migrations.Migration):
    """Add the table ``stat_summary``."""

    dependencies = [("django_pgbroker", "0015_tags")]

    operations = [
        SchemaChange(
            "0016_stat_summary",
            migration="0016_stat_summary",
            state_operations=[
                migrations.CreateModel(
                    name="StatSummary",
                    fields=[
                        ("pk", models.CompositePrimaryKey(*_KEY, serialize=False)),
                        ("step_seconds", models.IntegerField()),
                        ("queue_id", models.BigIntegerField()),
                        ("starts_at", models.DateTimeField()),
                        ("measure", models.TextField()),
                        ("bucket", models.SmallIntegerField()),
                        ("jobs", models.BigIntegerField()),
                        ("microseconds", models.FloatField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."stat_summary"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
            ],
        )
    ]
