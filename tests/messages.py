"""Check which values a message contains without depending on its wording."""

import re


def mentioning(*values: object) -> str:
    """Return a pattern for ``pytest.raises(match=...)`` that requires every value, in any order.

    Values match as whole words: ``3`` is not found in ``30``, nor ``retry_on`` in ``no_retry_on``.
    """
    patterns = []
    for text in map(str, values):
        before = r"(?<!\w)" if text[0].isalnum() else ""
        after = r"(?!\w)" if text[-1].isalnum() else ""
        patterns.append(f"(?=.*{before}{re.escape(text)}{after})")
    return r"(?s)\A" + "".join(patterns)


def mentions(message: object, *values: object) -> bool:
    """Return whether the message contains every value as a whole word."""
    return re.search(mentioning(*values), str(message)) is not None


def numbers_in(message: object) -> list[float]:
    """Return the numbers in the message, in order."""
    return [float(number.replace(",", "")) for number in re.findall(r"\d+(?:,\d{3})*(?:\.\d+)?", str(message))]


class Mentions:
    """``mentions`` as a value to compare with: ``assert (state, reason) == (CANCELLED, Mentions(parent_id))``."""

    __hash__ = None

    def __init__(self, *values):
        self.values = values

    def __eq__(self, text):
        return isinstance(text, str) and mentions(text, *self.values)

    def __repr__(self):
        return f"Mentions{self.values}"
