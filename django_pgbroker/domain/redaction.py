"""Remove the values of sensitive arguments from text."""

REDACTED = "[redacted]"
