"""Which workers respond to notifications in turn. The DDL is in ``sql/0036_wake_groups.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.identifiers import IdentifierList


class Migration(migrations.Migration):
    """Add a column to ``worker``. No job is read."""

    dependencies = [("django_pgbroker", "0035_maintenance_leases")]

    operations = [
        SchemaChange(
            "0036_wake_groups",
            migration="0036_wake_groups",
            state_operations=[migrations.AddField("worker", "wake_groups", IdentifierList(blank=True, null=True))],
        )
    ]
