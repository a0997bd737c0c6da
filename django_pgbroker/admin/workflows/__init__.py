"""The admin pages of run groups and signals, and the dependency graph."""
