"""Actions and queries for schedules, and the scheduler tick that creates their occurrences."""
