"""The admin pages of error groups, circuit breakers and job types."""
