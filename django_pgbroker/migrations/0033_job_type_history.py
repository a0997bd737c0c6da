"""Index the archive by job type. The DDL is in ``sql/0033_job_type_history.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import PartitionedIndexes


class Migration(migrations.Migration):
    """Read ``archived_job`` without blocking writes, then lock it briefly."""

    atomic = False

    dependencies = [("django_pgbroker", "0032_recorded_starts")]

    operations = [PartitionedIndexes("0033_job_type_history", migration="0033_job_type_history")]
