"""List and delete the files in ``PAYLOAD_STORAGE``."""

from collections.abc import Iterator
from typing import NamedTuple

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.runtime.payloads import FILE_NAME, using_storage


class PayloadFile(NamedTuple):
    """A file's name, with the IDs of its job and of the transaction that stored it."""

    name: str
    job_id: int
    transaction: int


def list_files(folder: str) -> Iterator[PayloadFile]:
    with using_storage() as storage:
        try:
            _, names = storage.listdir(folder)
        except FileNotFoundError:
            names = []
    # AzureStorage lists whole paths, which start with its location.
    found = (FILE_NAME.fullmatch(f"{folder}/{name.rpartition('/')[2]}") for name in names)
    return (PayloadFile(each[0], int(each["job"]), int(each["transaction"])) for each in found if each)


def delete_file(name: str) -> None:
    """Delete a file and check the result, because some storages, such as SFTPStorage, ignore errors."""
    with using_storage() as storage:
        storage.delete(name)
        is_left = storage.exists(name)
    if is_left:
        raise ConfigurationError(f"PAYLOAD_STORAGE did not delete {name!r}. Check its permissions.")
