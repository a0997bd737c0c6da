"""List the files in ``PAYLOAD_STORAGE``."""

from collections.abc import Iterator
from typing import NamedTuple

from django_pgbroker.runtime.payloads import FILE_NAME, get_storage


class PayloadFile(NamedTuple):
    name: str
    job_id: int
    transaction: int


def list_files(folder: str) -> Iterator[PayloadFile]:
    try:
        _, names = get_storage().listdir(folder)
    except FileNotFoundError:
        names = []
    found = (FILE_NAME.fullmatch(f"{folder}/{name}") for name in names)
    return (PayloadFile(each[0], int(each["job"]), int(each["transaction"])) for each in found if each)
