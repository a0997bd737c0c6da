"""Values that a release stored read as they did there, and the last release reads the values that it could store."""

import json
import os
import subprocess
import sys
from datetime import UTC, datetime
from random import Random

import pytest
from django.db import connection

from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.serialization import decode, encode_result
from tests.compatibility.release import RELEASES, ROOT, find_release
from tests.fixtures.python_path import python_path
from tests.typed_arguments.random_values import Form, Known, describe, make_value

pytestmark = pytest.mark.django_db

CLASSES = KnownClasses(lambda: [Known])
SEEDS = range(1_500)

#: Runs in a release. For each seed, it stores a value. For each text, it describes the value that it reads.
SCRIPT = """
import json, sys
from random import Random
from django_pgbroker.domain.errors import InvalidPayload
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.serialization import decode, encode_result
from tests.typed_arguments.random_values import Known, describe, make_value

def answer(given, classes=KnownClasses(lambda: [Known])):
    try:
        if type(given) is int:
            return encode_result(make_value(Random(given), 2), classes=classes)
        return describe(decode(json.loads(given), "result", classes))
    except InvalidPayload as error:
        return "waits for a newer worker" if type(given) is str and error._is_class_mismatch else None

print(json.dumps([answer(each) for each in json.load(sys.stdin)]))
"""


def ask(release, questions):
    folder = find_release(RELEASES[release])
    environment = {**os.environ, "PYTHONPATH": python_path(folder, ROOT)}
    command = [sys.executable, "-c", SCRIPT]
    return json.loads(
        subprocess.check_output(command, input=json.dumps(questions).encode(), cwd=folder, env=environment)
    )


def through_jsonb(texts):
    with connection.cursor() as cursor:
        cursor.execute("select unnest(%s::text[])::jsonb::text", [texts])
        return [text for (text,) in cursor.fetchall()]


def read(text):
    return describe(decode(json.loads(text), "result", CLASSES))


@pytest.mark.parametrize("release", ["0.3.0", "0.6.0"])
def test_typed_values_of_a_release_read_as_they_did(release):
    texts = through_jsonb([text for text in ask(release, [*SEEDS]) if text])

    assert len(texts) > 500
    assert [*map(read, texts)] == ask(release, texts)


def test_the_last_release_reads_the_values_that_it_could_store():
    old = {seed: text for seed, text in zip(SEEDS, ask("0.6.0", [*SEEDS]), strict=True) if text}
    values = {seed: make_value(Random(seed), 2) for seed in old}
    # It has no form for these, and the upgrade page says so.
    seeds = [seed for seed in old if not any(part in describe(values[seed]) for part in ("fold=1", "'CET'"))]
    before = ask("0.6.0", through_jsonb([old[seed] for seed in seeds]))
    now = ask("0.6.0", through_jsonb([encode_result(values[seed], classes=CLASSES) for seed in seeds]))

    assert len(seeds) > 500
    for seed, expected, found in zip(seeds, before, now, strict=True):
        assert found is not None
        assert found == expected or "Form(" in describe(values[seed])


def test_the_last_release_reads_a_model_only_if_it_would_get_an_equal_one():
    at = datetime(2027, 1, 8, tzinfo=UTC)
    texts = [encode_result(each, classes=CLASSES) for each in (Form(at=at), Form(at=at, blob=b"ab"))]

    equal, changed = ask("0.6.0", through_jsonb(texts))

    assert "datetime(2027, 1, 8, 0, 0, tzinfo=" in equal
    assert changed == "waits for a newer worker"
