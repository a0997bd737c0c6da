"""The management commands, with their base classes, option parsing and output."""
