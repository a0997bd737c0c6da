"""Change limits at run time, and read their usage."""
