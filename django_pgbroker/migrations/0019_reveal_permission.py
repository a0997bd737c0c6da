"""The permission to reveal sensitive arguments."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange

_PERMISSIONS = (
    "cancel_job", "run_job_now", "retry_job", "postpone_job", "set_job_priority", "move_job", "release_job", "edit_job",
    "clone_job", "reveal_job", "enqueue_job", "redrive_job", "discard_job",
)  # fmt: skip


class Migration(migrations.Migration):
    """Add the permission ``reveal_job``."""

    dependencies = [("django_pgbroker", "0018_role_functions")]

    operations = [
        SchemaChange(
            "0019_reveal_permission",
            migration="0019_reveal_permission",
            state_operations=[
                migrations.AlterModelOptions(
                    "job",
                    options={
                        "managed": False,
                        "permissions": [(name, f"Can {name.replace('_', ' ')}") for name in _PERMISSIONS],
                        "verbose_name": "job",
                        "verbose_name_plural": "jobs",
                    },
                ),
            ],
        )
    ]
