"""Replace the primary keys of the history with unique indexes. The DDL is in ``sql/0037_history_keys.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import PartitionedKeys


class Migration(migrations.Migration):
    """Read ``archived_job`` and ``execution`` without blocking writes, then lock both briefly."""

    atomic = False

    dependencies = [("django_pgbroker", "0036_wake_groups")]

    operations = [
        PartitionedKeys("0037_history_keys", migration="0037_history_keys", locks=["archived_job", "execution"])
    ]
