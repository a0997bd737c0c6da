"""The logs and stacks of attempts. The DDL is in ``sql/0026_job_logs.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.identifiers import IdentifierList

_KEY = ("job_id", "is_stack", "lease_token", "number")


class Migration(migrations.Migration):
    """Add the table ``job_log`` and the columns ``worker.stack_tokens`` and ``worker.full_executors``."""

    dependencies = [("django_pgbroker", "0025_key_bounds")]

    operations = [
        SchemaChange(
            "0026_job_logs",
            migration="0026_job_logs",
            state_operations=[
                migrations.CreateModel(
                    name="JobLog",
                    fields=[
                        ("pk", models.CompositePrimaryKey(*_KEY, serialize=False)),
                        ("job_id", models.BigIntegerField()),
                        ("is_stack", models.BooleanField()),
                        ("lease_token", models.BigIntegerField()),
                        ("number", models.BigIntegerField()),
                        ("logged_at", models.DateTimeField()),
                        ("attempt", models.SmallIntegerField()),
                        ("level", models.TextField()),
                        ("source", models.TextField()),
                        ("message", models.TextField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."job_log"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                        "default_permissions": (),
                    },
                ),
                migrations.AddField("worker", "stack_tokens", IdentifierList(blank=True, null=True)),
                migrations.AddField("worker", "full_executors", models.JSONField(blank=True, null=True)),
            ],
        )
    ]
