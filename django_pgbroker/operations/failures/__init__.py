"""Verbs and reads of error groups, breakers and quarantine."""
