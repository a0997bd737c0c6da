"""A translation marker for this package, which doesn't import Django."""


def gettext_noop(message: str) -> str:
    """Mark a string for ``makemessages``. The admin translates it when it is displayed."""
    return message
