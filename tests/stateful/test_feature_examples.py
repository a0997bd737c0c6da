"""Histories that the random search once failed on."""

from dataclasses import replace
from decimal import Decimal

import pytest

from tests.stateful.feature_machine import FeatureHistories
from tests.stateful.feature_types import Call, Created, Deleted, Kind

CREATED, DELETED = (Call(0, "default", (Decimal(1), event)) for event in (Created(7), Deleted(7)))
REPLACE = Kind(duplicates="replace", at_most_once=True)
DEBOUNCE = Kind(duplicates="debounce", is_keyed_by_account=True, at_most_once=True)
DIE_AND_REDRIVE = [("start", 1), ("crash",), ("redrive", 0)]

HISTORIES = {
    "a repeat after an upcast, once the redriven job was replaced": (
        REPLACE,
        [replace(CREATED, idempotency_key="a")],
        [
            *DIE_AND_REDRIVE,
            ("deploy", 0, False, True),
            ("enqueue", [DELETED]),
            ("enqueue", [replace(CREATED, idempotency_key="a")]),
        ],
    ),
    "a duplicate without an expiry is replaced in a redriven job": (
        DEBOUNCE,
        [CREATED],
        [*DIE_AND_REDRIVE, ("enqueue", [CREATED]), ("enqueue", [replace(CREATED, expires=4)]), ("pass_time", 6, True)],
    ),
    "a redriven job moves to the queue of its replacement": (
        REPLACE,
        [CREATED],
        [*DIE_AND_REDRIVE, ("enqueue", [replace(CREATED, queue="other")])],
    ),
    "a repeat has the arguments that its batch replaces": (
        REPLACE,
        [replace(DELETED, idempotency_key="a"), CREATED],
        [("enqueue", [DELETED, replace(CREATED, idempotency_key="a")])],
    ),
    "the next job is replaced in the batch that creates it": (
        REPLACE,
        [CREATED],
        [("start", 1), ("enqueue", [DELETED, DELETED]), ("start", 1)],
    ),
}


@pytest.mark.parametrize("name", HISTORIES)
def test_history(broker, name):
    kind, calls, steps = HISTORIES[name]
    machine = FeatureHistories(broker)
    try:
        machine.install([kind, Kind(number=1)], calls)
        for step in steps:
            machine.take(step)
    finally:
        machine.teardown()
