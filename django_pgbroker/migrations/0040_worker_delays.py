"""When a slow network last delayed a worker. The DDL is in ``sql/0040_worker_delays.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add a column to ``worker``. No row is read."""

    dependencies = [("django_pgbroker", "0039_value_types")]

    operations = [
        SchemaChange(
            "0040_worker_delays",
            migration="0040_worker_delays",
            state_operations=[migrations.AddField("worker", "delayed_at", models.DateTimeField(blank=True, null=True))],
        )
    ]
