"""Store a workflow of any shape with one statement. The DDL is in ``sql/0045_workflow_plans.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange


class Migration(migrations.Migration):
    """Add the function ``insert_workflow_v1``, and a column to ``job_dependency``. No row is read."""

    dependencies = [("django_pgbroker", "0044_combined_limits")]

    operations = [
        SchemaChange(
            "0045_workflow_plans",
            migration="0045_workflow_plans",
            state_operations=[
                migrations.AddField("jobdependency", "addition", models.UUIDField(blank=True, null=True)),
            ],
        )
    ]
