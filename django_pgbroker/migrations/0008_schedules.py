"""Schedules; the DDL is in ``sql/0008_schedules.sql``."""

from typing import Any

from django.db import migrations, models
from django.db.models.fields.json import KeyTextTransform

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.clock import Clock

_BROKER = {"managed": False, "required_db_vendor": "postgresql"}

#: The former fields of ``Schedule``. The table was still empty.
_FORMER = (
    "cron_expression", "interval_seconds", "once_at", "time_zone", "is_declared", "priority", "arguments", "template",
    "misfire_policy", "gap_policy", "fold_policy", "catch_up_limit", "catch_up_seconds",
)  # fmt: skip


def _text() -> "models.TextField[Any, Any]":
    return models.TextField(null=True, blank=True)


def _word(word: str) -> models.GeneratedField:
    return models.GeneratedField(
        expression=KeyTextTransform(word, "definition"), output_field=models.TextField(null=True), db_persist=True
    )


def _moment() -> "models.DateTimeField[Any, Any]":
    return models.DateTimeField(null=True, blank=True)


class Migration(migrations.Migration):
    """Add schedule definitions and their state, and a table of occurrences."""

    dependencies = [("django_pgbroker", "0007_workflows")]

    operations = [
        SchemaChange(
            "0008_schedules",
            migration="0008_schedules",
            state_operations=[
                *(migrations.RemoveField("schedule", name) for name in _FORMER),
                migrations.AddField("schedule", "definition", models.JSONField(default=dict), preserve_default=False),
                migrations.AddField("schedule", "job_type", _word("job")),
                migrations.AddField("schedule", "cron_expression", _word("cron")),
                migrations.AddField("schedule", "time_zone", _word("tz")),
                migrations.AddField("schedule", "disabled_at", _moment()),
                migrations.AddField("schedule", "disabled_by", _text()),
                migrations.AddField("schedule", "owner", _text()),
                migrations.AddField("schedule", "removed_at", _moment()),
                migrations.AddField(
                    "schedule", "counts_from", models.DateTimeField(db_default=Clock()), preserve_default=False
                ),
                migrations.AlterField("schedule", "counts_from", models.DateTimeField()),
                migrations.AddField("schedule", "wake_at", _moment()),
                migrations.AddField("schedule", "last_lateness", models.DurationField(null=True, blank=True)),
                migrations.AddField("schedule", "failures", models.IntegerField(default=0)),
                migrations.AddField("schedule", "failed_at", _moment()),
                migrations.AddField("schedule", "failure", _text()),
                *(
                    migrations.AddField("schedule", f"{what}_count", models.BigIntegerField(default=0))
                    for what in ("made", "missed", "skipped", "conflict", "failed")
                ),
                migrations.AddField("schedule", "created_by", _text()),
                migrations.AlterField(
                    "schedulerun",
                    "state",
                    models.SmallIntegerField(choices=[(0, "made"), (1, "missed"), (2, "skipped")], default=0),
                ),
                migrations.AddField(
                    "schedulerun",
                    "cause",
                    models.SmallIntegerField(
                        choices=[(0, "due"), (1, "misfire"), (2, "manual"), (3, "backfill")], default=0
                    ),
                ),
                migrations.AddField("schedulerun", "is_live", models.BooleanField(default=False)),
                migrations.AlterModelOptions(
                    name="schedule",
                    options={
                        **_BROKER,
                        "permissions": [
                            ("edit_schedule", "Can edit schedule"),
                            ("toggle_schedule", "Can toggle schedule"),
                            ("run_schedule_now", "Can run schedule now"),
                            ("backfill_schedule", "Can backfill schedule"),
                        ],
                        "verbose_name": "schedule",
                        "verbose_name_plural": "schedules",
                    },
                ),
            ],
        )
    ]
