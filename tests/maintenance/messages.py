"""Check the values and identifiers in a message without depending on its wording."""

import re


def naming(*values: object) -> str:
    """Return a pattern for ``pytest.raises(match=...)`` that requires every value, in any order.

    A value does not match inside a longer word or number: ``naming(7)`` does not match "job 77".
    """
    pattern = r"(?s)\A"
    for text in map(str, values):
        before = r"\b" if text[0].isalnum() else ""
        after = r"\b" if text[-1].isalnum() else ""
        pattern += f"(?=.*{before}{re.escape(text)}{after})"
    return pattern


def mentions(message: object, *values: object) -> bool:
    """Return whether the message contains every value."""
    return re.search(naming(*values), str(message)) is not None


def numbers_in(message: str) -> set[float]:
    """Return the numbers in the message, without units or thousands separators."""
    return {float(found.replace(",", "")) for found in re.findall(r"\d+(?:,\d{3})*(?:\.\d+)?", message)}
