"""Operator actions. The DDL is in ``sql/0005_verbs.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange

_BROKER = {"managed": False, "required_db_vendor": "postgresql"}


class Migration(migrations.Migration):
    """Add permissions, archived timeouts, timed pauses, worker control commands and an append-only audit log."""

    dependencies = [("django_pgbroker", "0004_atomic")]

    operations = [
        SchemaChange(
            "0005_verbs",
            migration="0005_verbs",
            state_operations=[
                migrations.AddField("archivedjob", "timeout_seconds", models.IntegerField(null=True, blank=True)),
                migrations.AddField("queue", "resume_at", models.DateTimeField(null=True, blank=True)),
                migrations.AddField("worker", "ordered_concurrency", models.IntegerField(null=True, blank=True)),
                migrations.AddField("worker", "paused_queues", models.JSONField(default=list)),
                migrations.AlterModelOptions(
                    "job",
                    options={
                        **_BROKER,
                        "permissions": [
                            ("cancel_job", "Can cancel job"),
                            ("run_job_now", "Can run job now"),
                            ("retry_job", "Can retry job"),
                            ("postpone_job", "Can postpone job"),
                            ("set_job_priority", "Can set job priority"),
                            ("move_job", "Can move job"),
                            ("release_job", "Can release job"),
                            ("edit_job", "Can edit job"),
                            ("clone_job", "Can clone job"),
                            ("enqueue_job", "Can enqueue job"),
                            ("redrive_job", "Can redrive job"),
                            ("discard_job", "Can discard job"),
                        ],
                        "verbose_name": "job",
                        "verbose_name_plural": "jobs",
                    },
                ),
                migrations.AlterModelOptions(
                    "queue",
                    options={
                        **_BROKER,
                        "ordering": ("name",),
                        "permissions": [
                            ("pause_queue", "Can pause queue"),
                            ("set_queue", "Can set queue"),
                            ("purge_queue", "Can purge queue"),
                        ],
                        "verbose_name": "queue",
                        "verbose_name_plural": "queues",
                    },
                ),
                migrations.AlterModelOptions(
                    "worker",
                    options={
                        **_BROKER,
                        "permissions": [
                            ("drain_worker", "Can drain worker"),
                            ("stop_worker", "Can stop worker"),
                            ("resize_worker", "Can resize worker"),
                            ("pause_queue_on_worker", "Can pause queue on worker"),
                        ],
                        "verbose_name": "worker",
                        "verbose_name_plural": "workers",
                    },
                ),
            ],
        ),
    ]
