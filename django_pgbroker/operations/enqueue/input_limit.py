"""How much JSON text a request or a command may read before it parses the arguments in it."""

from django_pgbroker.conf import get_settings
from django_pgbroker.domain.payload import DEFAULT_LIMIT_BYTES
from django_pgbroker.runtime.payloads import find_size_limit

#: Escapes such as ``\u00e9`` make text up to three times as long as its stored form.
INPUT_FACTOR = 3


def find_input_limit() -> int:
    return INPUT_FACTOR * max(find_size_limit(get_settings()), DEFAULT_LIMIT_BYTES)
