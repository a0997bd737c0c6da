"""Database access for error groups, circuit breakers and quarantine."""
