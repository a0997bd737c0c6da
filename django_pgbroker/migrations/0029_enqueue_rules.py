"""Quotas, sequence keys and warnings in the SQL function ``pgbroker.enqueue``. The DDL is in ``sql/``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange

_NAME = __name__.rpartition(".")[2]


class Migration(migrations.Migration):
    """Add the table ``enqueue_quota`` and a nullable column of ``job_type``, which is locked but not rewritten."""

    dependencies = [("django_pgbroker", "0028_revocations")]

    operations = [
        SchemaChange(
            _NAME,
            migration=_NAME,
            state_operations=[
                migrations.AddField("jobtype", "enqueue_rules", models.JSONField(blank=True, null=True)),
                migrations.CreateModel(
                    name="EnqueueQuota",
                    fields=[
                        (
                            "pk",
                            models.CompositePrimaryKey(
                                "owner", "kind", "name", blank=True, editable=False, primary_key=True, serialize=False
                            ),
                        ),
                        ("owner", models.TextField()),
                        ("kind", models.TextField()),
                        ("name", models.TextField()),
                        ("maximum", models.BigIntegerField()),
                        ("per_seconds", models.FloatField(blank=True, null=True)),
                        ("is_large", models.BooleanField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."enqueue_quota"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
            ],
        )
    ]
