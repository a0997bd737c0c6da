"""Failure handling. The DDL is in ``sql/0006_failures.sql``."""

from django.db import migrations, models

from django_pgbroker.migrations._schema_change import SchemaChange
from django_pgbroker.models.clock import Clock
from django_pgbroker.models.identifiers import IdentifierList

_BROKER = {"managed": False, "required_db_vendor": "postgresql"}


class Migration(migrations.Migration):
    """Add snooze counts, error groups, quarantine and circuit breakers."""

    dependencies = [("django_pgbroker", "0005_verbs")]

    operations = [
        SchemaChange(
            "0006_failures",
            migration="0006_failures",
            state_operations=[
                migrations.AddField("job", "snoozes", models.SmallIntegerField(default=0)),
                migrations.AddField("jobtype", "quarantined_at", models.DateTimeField(null=True, blank=True)),
                migrations.AddField("jobtype", "quarantined_by", models.TextField(null=True, blank=True)),
                migrations.AddField("jobtype", "quarantine_reason", models.TextField(null=True, blank=True)),
                migrations.AddField("jobtype", "death_count", models.IntegerField(default=0)),
                migrations.AddField("jobtype", "deaths_since", models.DateTimeField(null=True, blank=True)),
                migrations.CreateModel(
                    name="Breaker",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("name", models.TextField(unique=True)),
                        ("job_type_ids", IdentifierList(default=list)),
                        ("failure_count", models.IntegerField()),
                        ("failure_share", models.FloatField()),
                        ("window_seconds", models.FloatField()),
                        ("open_seconds", models.FloatField()),
                        ("probe_count", models.SmallIntegerField()),
                        (
                            "state",
                            models.SmallIntegerField(choices=[(0, "closed"), (1, "open"), (2, "half-open")], default=0),
                        ),
                        ("changed_at", models.DateTimeField(db_default=Clock())),
                        ("changed_by", models.TextField(blank=True, null=True)),
                        ("change_reason", models.TextField(blank=True, null=True)),
                        ("probes_at", models.DateTimeField(blank=True, null=True)),
                        ("probe_ids", IdentifierList(default=list)),
                        ("window_began_at", models.DateTimeField(db_default=Clock())),
                        ("window_failures", models.BigIntegerField(default=0)),
                        ("window_successes", models.BigIntegerField(default=0)),
                        ("before_failures", models.BigIntegerField(default=0)),
                        ("before_successes", models.BigIntegerField(default=0)),
                        ("created_at", models.DateTimeField(db_default=Clock())),
                        ("declared_at", models.DateTimeField(db_default=Clock())),
                    ],
                    options={
                        "verbose_name": "circuit breaker",
                        "verbose_name_plural": "circuit breakers",
                        "db_table": '"pgbroker"."breaker"',
                        "ordering": ("name",),
                        "permissions": [
                            ("trip_breaker", "Can trip breaker"),
                        ],
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="BreakerChange",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("occurred_at", models.DateTimeField(db_default=Clock())),
                        ("from_state", models.SmallIntegerField()),
                        ("to_state", models.SmallIntegerField()),
                        ("actor", models.TextField(blank=True, null=True)),
                        ("reason", models.TextField(blank=True, null=True)),
                    ],
                    options={
                        "verbose_name": "change of a circuit breaker",
                        "verbose_name_plural": "changes of circuit breakers",
                        "db_table": '"pgbroker"."breaker_change"',
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="ErrorDelta",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("fingerprint", models.BigIntegerField()),
                        ("seen", models.BigIntegerField()),
                        ("died", models.BigIntegerField()),
                        ("occurred_at", models.DateTimeField()),
                        ("job_id", models.BigIntegerField()),
                        ("lease_token", models.BigIntegerField(blank=True, null=True)),
                    ],
                    options={
                        "verbose_name": "uncounted error",
                        "verbose_name_plural": "uncounted errors",
                        "db_table": '"pgbroker"."error_delta"',
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="ErrorGroup",
                    fields=[
                        ("fingerprint", models.BigIntegerField(primary_key=True, serialize=False)),
                        ("error_class", models.TextField()),
                        ("message", models.TextField(blank=True, null=True)),
                        ("traceback", models.TextField(blank=True, null=True)),
                        ("sampled_at", models.DateTimeField(blank=True, null=True)),
                        ("first_seen_at", models.DateTimeField()),
                        ("last_seen_at", models.DateTimeField()),
                        ("last_job_id", models.BigIntegerField()),
                        ("seen_count", models.BigIntegerField(default=0)),
                        ("dead_count", models.BigIntegerField(default=0)),
                        ("muted_at", models.DateTimeField(blank=True, null=True)),
                        ("muted_by", models.TextField(blank=True, null=True)),
                        ("mute_reason", models.TextField(blank=True, null=True)),
                        ("quarantined_at", models.DateTimeField(blank=True, null=True)),
                        ("quarantined_by", models.TextField(blank=True, null=True)),
                        ("quarantine_reason", models.TextField(blank=True, null=True)),
                        ("note", models.TextField(blank=True, null=True)),
                        ("noted_at", models.DateTimeField(blank=True, null=True)),
                        ("noted_by", models.TextField(blank=True, null=True)),
                    ],
                    options={
                        "verbose_name": "error group",
                        "verbose_name_plural": "error groups",
                        "db_table": '"pgbroker"."error_group"',
                        "permissions": [
                            ("mute_error", "Can mute error"),
                            ("note_error", "Can note error"),
                            ("quarantine_error", "Can quarantine error"),
                        ],
                        **_BROKER,
                    },
                ),
                migrations.CreateModel(
                    name="ErrorGroupMember",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("fingerprint", models.BigIntegerField()),
                        ("last_seen_at", models.DateTimeField()),
                        ("seen_count", models.BigIntegerField(default=0)),
                        ("dead_count", models.BigIntegerField(default=0)),
                    ],
                    options={
                        "verbose_name": "member of an error group",
                        "verbose_name_plural": "members of error groups",
                        "db_table": '"pgbroker"."error_group_member"',
                        **_BROKER,
                    },
                ),
                migrations.AlterModelOptions(
                    name="jobtype",
                    options={
                        **_BROKER,
                        "ordering": ("name",),
                        "permissions": [
                            ("quarantine_job_type", "Can quarantine job type"),
                        ],
                        "verbose_name": "job type",
                        "verbose_name_plural": "job types",
                    },
                ),
            ],
        )
    ]
