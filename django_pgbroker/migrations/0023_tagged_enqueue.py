"""Enqueue a job and its tags with one statement. The DDL is in ``sql/0023_tagged_enqueue.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the function ``insert_tagged_job_v1``. No table is changed or locked."""

    dependencies = [("django_pgbroker", "0022_model_names")]

    operations = [SchemaChange("0023_tagged_enqueue", migration="0023_tagged_enqueue")]
