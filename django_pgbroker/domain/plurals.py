"""English plurals for errors, logs and command output. The admin uses ``ngettext`` instead."""


def counted(count: int, singular: str, plural: str = "") -> str:
    """Return the count followed by the matching form: ``1 job``, ``1,200 jobs``.

    Args:
        count: The number of items.
        singular: The text that follows 1, such as ``"job"`` or ``"schedule is"``.
        plural: The text that follows any other count. Defaults to ``singular`` with an "s".
    """
    return f"{count:,} {singular if count == 1 else plural or singular + 's'}"
