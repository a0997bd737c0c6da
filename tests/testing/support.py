"""Rows that jobs write, and a mark that runs a test both with and without a surrounding transaction."""

import pytest
from django.db import connection

from example_project.documents.models import Batch

both_kinds = pytest.mark.parametrize(
    (),
    [
        pytest.param(id="TestCase", marks=pytest.mark.django_db),
        pytest.param(id="TransactionTestCase", marks=pytest.mark.django_db(transaction=True)),
    ],
)


def write(text):
    return Batch.objects.create(folder=text).pk


def written():
    return list(Batch.objects.order_by("pk").values_list("folder", flat=True))


def query(sql):
    with connection.cursor() as cursor:
        cursor.execute(sql)
        return cursor.fetchall() if cursor.description else None
