"""Alerts. The DDL is in ``sql/0026_alerts.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the tables ``alert`` and ``alert_channel``. No existing table is locked or read."""

    dependencies = [("django_pgbroker", "0025_key_bounds")]

    operations = [SchemaChange("0026_alerts", migration="0026_alerts")]
