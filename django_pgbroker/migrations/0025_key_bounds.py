"""Keep limits and sequences fast during long transactions. The DDL is in ``sql/0025_key_bounds.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.identifiers import IdentifierList
from django_pgbroker.models.never import TimestampOrNever


class Migration(migrations.Migration):
    """Add ``job.transaction_id`` with its index, and the lower bounds in ``limit_key``."""

    dependencies = [("django_pgbroker", "0024_tenant_history")]

    operations = [
        SchemaChange(
            "0025_key_bounds",
            migration="0025_key_bounds",
            locks=["job", "limit_key"],
            state_operations=[
                migrations.AddField("job", "transaction_id", models.BigIntegerField(blank=True, null=True)),
                migrations.AddField("limitkey", "bounds_at", models.DateTimeField(blank=True, null=True)),
                migrations.AddField("limitkey", "parked_from", TimestampOrNever(blank=True, default=None)),
                migrations.AddField("limitkey", "first_job_id", models.BigIntegerField(blank=True, null=True)),
                migrations.AddField("limitkey", "open_transaction_ids", IdentifierList(blank=True, null=True)),
                migrations.AddField("limitkey", "next_transaction_id", models.BigIntegerField(blank=True, null=True)),
            ],
        )
    ]
