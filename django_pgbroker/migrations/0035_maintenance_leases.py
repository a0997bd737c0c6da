"""Which workers run maintenance. The DDL is in ``sql/0035_maintenance_leases.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add two columns to ``worker``. No job is read."""

    dependencies = [("django_pgbroker", "0034_celery_rules")]

    operations = [
        SchemaChange(
            "0035_maintenance_leases",
            migration="0035_maintenance_leases",
            state_operations=[
                migrations.AddField("worker", "maintenance_group", models.BigIntegerField(blank=True, null=True)),
                migrations.AddField("worker", "maintains_until", models.DateTimeField(blank=True, null=True)),
            ],
        )
    ]
