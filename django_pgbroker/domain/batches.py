"""The rule for code that handles the arguments or results of many jobs: it holds one batch of bytes at a time."""

from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter

#: A batch ends with the value that takes it to this size, so every value fits into some batch.
BATCH_BYTES = 8 * 1_048_576

#: A limit on the number of rows is enough for values up to this size. The fragment ``is_small`` has the same number.
SMALL_BYTES = 8_192


def split_by_bytes[T](items: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Yield consecutive batches of the items. None is empty."""
    batch: list[T] = []
    size = 0
    for item in items:
        batch.append(item)
        size += size_of(item)
        if size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def split_keys[T](sizes: Iterable[tuple[T, int]]) -> Iterator[list[T]]:
    """Yield batches of the keys, given each key with the size of its values."""
    for batch in split_by_bytes(sizes, itemgetter(1)):
        yield [key for key, _ in batch]
