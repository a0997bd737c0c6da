"""One sender for each protocol."""
