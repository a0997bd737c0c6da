"""Format sizes for the commands, the doctor and alerts."""

from django.template.defaultfilters import filesizeformat
from django.utils import translation


def describe_bytes(size: float) -> str:
    """Return ``8.0 KB``, in English and without the no-break space that ``make_printable()`` would escape."""
    with translation.override("en"):
        return filesizeformat(size).replace("\xa0", " ")
