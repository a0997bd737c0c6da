"""Screens of error groups, breakers and job types."""
