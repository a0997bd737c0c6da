"""Tags. The DDL is in ``sql/0015_tags.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the table ``job_tag``. No existing table is locked or read."""

    dependencies = [("django_pgbroker", "0014_keys_and_quotas")]

    operations = [
        SchemaChange(
            "0015_tags",
            migration="0015_tags",
            state_operations=[
                migrations.CreateModel(
                    name="JobTag",
                    fields=[
                        ("pk", models.CompositePrimaryKey("tag", "job_id", serialize=False)),
                        ("tag", models.TextField()),
                        ("job_id", models.BigIntegerField()),
                        ("created_at", models.DateTimeField()),
                    ],
                    options={"db_table": '"pgbroker"."job_tag"', "managed": False, "required_db_vendor": "postgresql"},
                ),
            ],
        )
    ]
