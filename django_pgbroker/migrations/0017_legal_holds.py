"""Legal holds. The DDL is in ``sql/0017_legal_holds.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the table ``legal_hold``. No existing table is locked or read."""

    dependencies = [("django_pgbroker", "0016_stat_summary")]

    operations = [
        SchemaChange(
            "0017_legal_holds",
            migration="0017_legal_holds",
            state_operations=[
                migrations.CreateModel(
                    name="LegalHold",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("placed_at", models.DateTimeField()),
                        ("placed_by", models.TextField()),
                        ("reason", models.TextField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."legal_hold"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
            ],
        )
    ]
