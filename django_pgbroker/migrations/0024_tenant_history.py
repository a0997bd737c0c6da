"""Index the history by tenant. The DDL is in ``sql/0024_tenant_history.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import PartitionedIndexes


class Migration(migrations.Migration):
    """Read ``archived_job`` and ``execution`` without blocking writes, then lock both briefly."""

    atomic = False

    dependencies = [("django_pgbroker", "0023_tagged_enqueue")]

    operations = [
        PartitionedIndexes("0024_tenant_history", migration="0024_tenant_history", locks=["archived_job", "execution"])
    ]
