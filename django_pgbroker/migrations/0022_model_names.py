"""Plain verbose names for the internal models, which appear in the list of permissions."""

from django.db import migrations

from django_pgbroker.migrations._schema_change import SchemaChange

NAMES = {
    "breakerchange": ("circuit breaker change", "circuit breaker changes"),
    "errordelta": ("error count update", "error count updates"),
    "errorgroupmember": ("error group member", "error group members"),
    "jobname": ("job name", "job names"),
    "jobprogress": ("job progress", "job progress"),
    "jobstep": ("job step", "job steps"),
    "parentending": ("dependency update", "dependency updates"),
    "rungroupdelta": ("run group count update", "run group count updates"),
    "statminute": ("per-minute statistics", "per-minute statistics"),
}


class Migration(migrations.Migration):
    """No table is changed or locked."""

    dependencies = [("django_pgbroker", "0021_retention")]

    operations = [
        SchemaChange(
            "0022_model_names",
            migration="0022_model_names",
            state_operations=[
                migrations.AlterModelOptions(
                    model, {"managed": False, "verbose_name": name, "verbose_name_plural": plural}
                )
                for model, (name, plural) in NAMES.items()
            ],
        )
    ]
