"""The records that let ``pgbroker_move_tasks`` continue where an earlier run has stopped."""

from collections.abc import Collection
from hashlib import blake2b
from typing import NamedTuple

from django_pgbroker.store.arrays import array_of_texts
from django_pgbroker.store.gateway import CallerGateway

NUMBER_BITS = 32


class Receipt(NamedTuple):
    """``digest`` identifies the subject, which can have several receipts with different numbers."""

    digest: str
    number: int


def make_digest(*parts: bytes) -> str:
    return blake2b(b"".join(b"%d:%s" % (len(part), part) for part in parts), digest_size=12).hexdigest()


def find_receipts(gateway: CallerGateway, digests: Collection[str]) -> list[Receipt]:
    rows = gateway.fetch("find_move_receipts", {"digests": array_of_texts(digests)})
    return [Receipt(key.hex[:24], int(key.hex[24:], 16)) for (key,) in rows]


def add_receipts(gateway: CallerGateway, receipts: Collection[Receipt], seconds: float) -> None:
    gateway.execute("add_move_receipts", {"ids": _to_ids(receipts), "seconds": seconds})


def delete_receipts(gateway: CallerGateway, receipts: Collection[Receipt]) -> None:
    gateway.execute("delete_move_receipts", {"ids": _to_ids(receipts)})


def _to_ids(receipts: Collection[Receipt]) -> str:
    return array_of_texts([f"{digest}{number:08x}" for digest, number in receipts])
