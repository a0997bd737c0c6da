"""Functions for roles that don't own the tables. The DDL is in ``sql/0018_role_functions.sql``."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add ``create_partition``, ``drop_partition`` and ``count_queue_depth``."""

    dependencies = [("django_pgbroker", "0017_legal_holds")]

    operations = [SchemaChange("0018_role_functions", migration="0018_role_functions")]
