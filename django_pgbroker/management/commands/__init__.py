"""One module per command. Each parses its options, calls ``operations`` and prints the result."""
