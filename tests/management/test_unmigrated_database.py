"""The error that commands print when the database has not been migrated."""

import pytest
from django.core.management import CommandError, call_command
from django.db import connection, transaction

from tests.messages import mentions

pytestmark = pytest.mark.django_db


@pytest.mark.parametrize("command", [["pgbroker_jobs", "list"], ["pgbroker_status"], ["pgbroker_retention"]])
def test_missing_tables_give_a_one_line_error_that_suggests_migrate(command: list[str]):
    with connection.cursor() as cursor:
        cursor.execute("alter schema pgbroker rename to elsewhere")
    with pytest.raises(CommandError) as refused, transaction.atomic():
        call_command(*command)
    with connection.cursor() as cursor:
        cursor.execute("alter schema elsewhere rename to pgbroker")
    message = str(refused.value)
    assert mentions(message, "manage.py migrate --database default")
    assert "does not exist" in message, "PostgreSQL's own message is included"
    assert "\n" not in message
