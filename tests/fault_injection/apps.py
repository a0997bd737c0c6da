"""The Django app for the drills, which installs the crash points."""

from django.apps import AppConfig

from tests.fault_injection import crash_points


class DrillsConfig(AppConfig):
    """Provides the jobs and commands of the drills."""

    name = "tests.fault_injection"
    label = "drills"

    def ready(self) -> None:
        crash_points.install()
