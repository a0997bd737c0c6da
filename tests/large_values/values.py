"""Text of a given size that PostgreSQL stores as it is, and text that it compresses to a hundredth."""

import base64
import random

#: A batch under the fixture ``small_batches``, and the size of a large value.
BATCH, SIZE = 200_000, 100_000


def make_random(size):
    return base64.b64encode(random.Random(size).randbytes(size * 3 // 4)).decode()


def make_repeated(size):
    return "x" * size


MAKERS = [make_random, make_repeated]
