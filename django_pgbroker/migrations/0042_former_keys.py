"""Look for a job's former keys in the statement that inserts it. The DDL is in ``sql/0042_former_keys.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Replace pgbroker.insert_keyed_job_v1. No table is locked."""

    dependencies = [("django_pgbroker", "0041_old_shapes")]

    operations = [SchemaChange("0042_former_keys", migration="0042_former_keys")]
