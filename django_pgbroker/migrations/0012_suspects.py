"""Track which jobs may have crashed a worker. The DDL is in ``sql/0012_suspects.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the columns ``job.suspicion`` and ``worker.reclaimed_at``."""

    dependencies = [("django_pgbroker", "0011_identity")]

    operations = [
        SchemaChange(
            "0012_suspects",
            migration="0012_suspects",
            locks=["job", "worker", "schedule"],
            state_operations=[
                migrations.AddField("job", "suspicion", models.SmallIntegerField(default=0)),
                migrations.AddField("worker", "reclaimed_at", models.DateTimeField(blank=True, null=True)),
            ],
        )
    ]
