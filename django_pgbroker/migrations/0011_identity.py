"""Keys, tokens and worker registrations that do not repeat after a restore. The DDL is in ``sql/0011_identity.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the table ``installation`` and the column ``worker.registration``, and leave gaps between tokens."""

    dependencies = [("django_pgbroker", "0010_enqueue_functions")]

    operations = [
        SchemaChange(
            "0011_identity",
            migration="0011_identity",
            locks=["job", "worker"],  # Locking job keeps claims away from lease_token_seq, which LOCK can't lock.
            state_operations=[
                migrations.AddField("worker", "registration", models.UUIDField(blank=True, null=True)),
                migrations.CreateModel(
                    name="Installation",
                    fields=[
                        ("id", models.BigIntegerField(primary_key=True, serialize=False)),
                        ("key_salt", models.BigIntegerField()),
                        ("plain_keys_until", models.DateTimeField()),
                    ],
                    options={
                        "db_table": '"pgbroker"."installation"',
                        "managed": False,
                        "required_db_vendor": "postgresql",
                    },
                ),
            ],
        )
    ]
