"""Legal holds and history quotas for each tenant. The DDL is in ``sql/0030_tenant_retention.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Replace two functions and add a column to ``retention_pass``. No job or history table is locked or read."""

    dependencies = [("django_pgbroker", "0029_enqueue_rules")]

    operations = [SchemaChange("0030_tenant_retention", migration="0030_tenant_retention")]
