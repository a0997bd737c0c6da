"""Statements of dependencies, run groups and signals."""
