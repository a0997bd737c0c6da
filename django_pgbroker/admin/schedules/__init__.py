"""The admin pages of schedules and their occurrences."""
