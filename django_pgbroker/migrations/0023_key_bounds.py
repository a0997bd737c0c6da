"""Keep limits and sequences fast during long transactions. The DDL is in ``sql/0023_key_bounds.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add ``job.transaction_id`` with its index, and the lower bounds in ``limit_key``."""

    dependencies = [("django_pgbroker", "0022_model_names")]

    operations = [SchemaChange("0023_key_bounds", migration="0023_key_bounds", locks=["job", "limit_key"])]
