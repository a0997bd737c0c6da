"""Revoked Celery tasks. The DDL is in ``sql/0028_revocations.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the table ``revocation``. No existing table is locked or read."""

    dependencies = [("django_pgbroker", "0027_alerts")]

    operations = [
        SchemaChange(
            "0028_revocations",
            migration="0028_revocations",
            state_operations=[
                migrations.CreateModel(
                    name="Revocation",
                    fields=[
                        (
                            "pk",
                            models.CompositePrimaryKey(
                                "tenant_id", "key", blank=True, editable=False, primary_key=True, serialize=False
                            ),
                        ),
                        ("expires_at", models.DateTimeField()),
                        ("key", models.TextField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."revocation"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
            ],
        )
    ]
