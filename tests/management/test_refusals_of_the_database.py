"""What commands say where there is a database and no broker in it."""

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction

from tests.messages import mentions

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("command", [["pgbroker_jobs", "list"], ["pgbroker_status"], ["pgbroker_retention"]])
def test_a_database_without_tables_is_told_in_one_line_with_what_to_run(command: list[str]):
    with connection.cursor() as cursor:
        cursor.execute("alter schema pgbroker rename to elsewhere")
    with pytest.raises(CommandError) as refused, transaction.atomic():
        call_command(*command)
    with connection.cursor() as cursor:
        cursor.execute("alter schema elsewhere rename to pgbroker")
    told = str(refused.value)
    assert mentions(told, "manage.py migrate --database default")
    assert "does not exist" in told, "PostgreSQL's own message is included"
    assert "\n" not in told
