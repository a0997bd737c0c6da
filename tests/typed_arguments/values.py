"""Classes that the tests pass to jobs. The annotations are strings, as they are in many projects."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from enum import Enum, Flag
from typing import TYPE_CHECKING, NamedTuple, TypedDict
from uuid import UUID, uuid4

import pydantic
from django.db import models

if TYPE_CHECKING:
    from django.contrib.auth.models import User


class Status(models.TextChoices):
    OPEN = "open"
    PAID = "paid"


class Rate(Enum):
    FULL = Decimal("0.19")


class Access(Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: Decimal
    access: Access = Access.READ


class Extras(TypedDict):
    point: Point


@dataclass(frozen=True, slots=True)
class Line:
    price: Decimal
    rate: Rate = Rate.FULL
    seller: User | None = None


@dataclass(frozen=True, slots=True)
class GiftLine(Line):
    extras: Extras | None = None


@dataclass
class Order:
    lines: list[Line]
    cents: int = 1
    parent: Order | None = None
    token: UUID = field(init=False, default_factory=uuid4)

    def __post_init__(self):
        self.cents *= 100


class Item(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(strict=True)

    unit_price: Decimal = pydantic.Field(alias="unitPrice")
    day: date | None = None


class Cart(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    items: list[Item]


type Many[T] = list[T]
type Anything = Many[Order] | Cart | Status | list[Anything]
