import pytest
from django.core.management import call_command
from django.core.management.base import SystemCheckError


def test_a_command_reports_failed_checks_as_django_does(settings, broker_database):
    settings.PGBROKER = {"MIDDLEWARE": ["shop.missing"]}
    with pytest.raises(SystemCheckError) as ours:
        call_command("pgbroker_status", skip_checks=False, force_color=True)
    with pytest.raises(SystemCheckError) as djangos:
        call_command("check", force_color=True)

    assert str(djangos.value).startswith(str(ours.value))
