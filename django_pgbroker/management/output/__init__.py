"""The text and JSON output of the commands: tables, detail pages, and one module per subject."""
