"""Recorded starts and cause codes. The DDL is in ``sql/0032_recorded_starts.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.identifiers import IdentifierList


class Migration(migrations.Migration):
    """Add a column each to ``job`` and ``worker``, without reading them."""

    dependencies = [("django_pgbroker", "0031_celery_workers")]

    operations = [
        SchemaChange(
            "0032_recorded_starts",
            migration="0032_recorded_starts",
            locks=["job", "worker"],
            state_operations=[
                migrations.AddField("job", "snooze_cause", models.SmallIntegerField(blank=True, null=True)),
                migrations.AddField("worker", "at_most_once_type_ids", IdentifierList(blank=True, null=True)),
            ],
        )
    ]
