"""Database access for schedules and their occurrences."""
