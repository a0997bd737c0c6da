"""Statements of error groups, breakers and quarantine."""
