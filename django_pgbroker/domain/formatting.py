"""Format counts and durations in English, and mark strings that the admin translates."""

_TIME_UNITS = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


def counted(count: int, singular: str, plural: str = "") -> str:
    """Return the count followed by the matching form: ``1 job``, ``1,200 jobs``.

    Args:
        count: The number of items.
        singular: The text that follows 1, such as ``"job"`` or ``"schedule is"``.
        plural: The text that follows any other count. Defaults to ``singular`` with an "s".
    """
    return f"{count:,} {singular if count == 1 else plural or singular + 's'}"


def describe_seconds(seconds: float) -> str:
    """Format a duration in at most two units: ``340 ms``, ``12 s``, ``3 min 20 s``, ``5 d 4 h``.

    A negative duration, which clock skew can cause, counts as zero.
    """
    seconds = max(seconds, 0.0)
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 10:
        return f"{seconds:.1f} s"
    whole = int(seconds)
    for position, (size, unit) in enumerate(_TIME_UNITS):
        if whole >= size:
            count, rest = divmod(whole, size)
            smaller = _TIME_UNITS[position + 1 : position + 2]
            if smaller and rest // smaller[0][0]:
                return f"{count} {unit} {rest // smaller[0][0]} {smaller[0][1]}"
            return f"{count} {unit}"
    raise AssertionError("unreachable: the smallest unit is one second")


def describe_age(seconds: float) -> str:
    """Format a past time in one unit: ``just now``, ``95 s ago``, ``78 min ago``, ``9 d ago``."""
    if seconds < 1:
        return "just now"
    return f"{_describe_in_one_unit(seconds)} ago"


def describe_wait(seconds: float) -> str:
    """Format a future time in one unit: ``in 95 s``, ``in 9 d``."""
    return f"in {_describe_in_one_unit(seconds)}"


def _describe_in_one_unit(seconds: float) -> str:
    for size, unit in _TIME_UNITS:
        if seconds >= 2 * size:
            return f"{int(seconds // size)} {unit}"
    return f"{int(seconds)} s"


def gettext_noop(message: str) -> str:
    """Mark a string for ``makemessages``. The admin translates it when it is displayed."""
    return message


def short_class_name(path: str | None) -> str:
    """Return the display name of a stored exception class: ``KeyError`` for ``builtins.KeyError``."""
    return (path or "").rpartition(".")[2]


def full_class_name(path: str | None) -> str:
    """Return a stored exception class as a traceback names it: ``KeyError`` or ``shop.errors.Declined``."""
    return (path or "").removeprefix("builtins.")
