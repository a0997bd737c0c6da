"""Actions and queries for dependencies, run groups and signals."""
