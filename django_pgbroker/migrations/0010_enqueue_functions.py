"""The functions that enqueue one job. The DDL is in ``sql/0010_enqueue_functions.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add pgbroker.insert_job_v1 and pgbroker.enqueue."""

    dependencies = [("django_pgbroker", "0009_archive_timeout")]

    operations = [SchemaChange("0010_enqueue_functions", migration="0010_enqueue_functions")]
