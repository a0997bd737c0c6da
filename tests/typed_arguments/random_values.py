"""Seeded random values of every supported type, and a comparison that sees more than ``==``."""

from dataclasses import dataclass, fields, is_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from random import Random
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
from django.utils.html import format_html

from tests.typed_arguments.values import Rate, Status

BERLIN = ZoneInfo("Europe/Berlin")
ZONES = [None, UTC, BERLIN, ZoneInfo("UTC"), timezone(timedelta(hours=-3)), timezone(timedelta(hours=1), "CET")]
#: An ordinary time, one that Berlin repeats, and one that it skips.
TIMES = [datetime(2027, 1, 8, 9, 30, 0, 17), datetime(2026, 10, 25, 2, 30), datetime(2026, 3, 29, 2, 30)]
TEXTS = ["surname", "email", "id", "", "7", "7 ", "true", "é", "zz", "🚀", 'a "b"', "1e+22,"]
TEXTS += [f"pgbroker.{name}" for name in ("types", "value", "file", "encrypted", "order")]


@dataclass(frozen=True)
class Box:
    second: Any
    a: Any = None


class Pair(NamedTuple):
    right: Any
    left: Any


class Form(pydantic.BaseModel):
    anything: Any = None
    at: datetime | None = None
    blob: bytes = b""
    counts: dict[int, int] = {}
    row: dict[str, int] = {}
    ids: set[int] = set()
    ratio: float = 0


type Known = Box | Pair | Form | Rate | Status | Any


def make_time(random):
    return random.choice(TIMES).replace(tzinfo=random.choice(ZONES), fold=random.randrange(2))


def make_scalar(random):
    return random.choice(
        [
            *(None, True, False, 0, 7, -(2**70), 1.0, 7.5, 1e22, 1e-9, Status.PAID, Rate.FULL),
            *(random.choice(TEXTS) for _ in range(6)),
            *(Decimal("1.10"), Decimal(7), UUID(int=7), date(2027, 1, 8), timedelta(days=-1, microseconds=5)),
            *(make_time(random), make_time(random), make_time(random).timetz(), time(8)),
            *(b"", random.randbytes(4), format_html("<b>{}</b>", "&")),
        ]
    )


def make_key(random):
    return random.choice([make_scalar, make_scalar, make_scalar, lambda _: (7, make_scalar(random))])(random)


def make_value(random: Random, levels=4):
    if not levels or random.random() < 0.15:
        return make_scalar(random)

    def inner():
        return make_value(random, levels - 1)

    size = range(random.randrange(5))
    names = random.sample(TEXTS, len(size))
    form = {
        "anything": inner,
        "at": lambda: make_time(random),
        "blob": lambda: random.choice([b"ab", b"\xff\x00"]),
        "counts": lambda: dict.fromkeys(random.sample(range(20), 3), 1),
        "row": lambda: dict.fromkeys(names, 1),
        "ids": lambda: {*random.sample(range(20), 3)},
        "ratio": lambda: 0.5,
    }
    return random.choice(
        [
            lambda: [inner() for _ in size],
            lambda: [dict.fromkeys(names, index) for index in range(10)],
            lambda: tuple(inner() for _ in size),
            lambda: {name: inner() for name in names},
            lambda: {name: inner() for name in names},
            lambda: {make_key(random): inner() for _ in size},
            lambda: random.choice([set, frozenset])(make_key(random) for _ in size),
            lambda: bytearray(random.randbytes(3)),
            lambda: Box(inner(), inner()),
            lambda: Pair(inner(), inner()),
            lambda: Form(**{name: make() for name, make in form.items() if random.random() < 0.6}),
        ]
    )()


def describe(value):
    """Return text that differs if the types, the order or the time zones do."""
    if isinstance(value, pydantic.BaseModel):
        parts = [describe(dict(value)), *sorted(value.model_fields_set)]
    elif is_dataclass(value):
        parts = [describe(getattr(value, each.name)) for each in fields(value)]
    elif isinstance(value, dict):
        parts = [f"{describe(key)}: {describe(each)}" for key, each in value.items()]
    elif isinstance(value, list | tuple):
        parts = map(describe, value)
    elif isinstance(value, set | frozenset):
        parts = sorted(map(describe, value))
    else:
        parts = [repr(value)]
    return f"{type(value).__name__}({', '.join(parts)})"
