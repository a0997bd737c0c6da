"""Archive the timeout of atomic jobs; the DDL is in ``sql/0009_archive_timeout.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Replace the function ``complete_job``."""

    dependencies = [("django_pgbroker", "0008_schedules")]

    operations = [SchemaChange("0009_archive_timeout", migration="0009_archive_timeout")]
