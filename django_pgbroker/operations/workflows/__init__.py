"""Verbs and reads of dependencies, run groups and signals."""
