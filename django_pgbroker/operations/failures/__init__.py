"""Actions and queries for error groups, circuit breakers and quarantine."""
