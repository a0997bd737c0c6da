"""Screens of run groups, dependencies and signals."""
