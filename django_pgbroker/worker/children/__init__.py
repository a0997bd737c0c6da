"""Handlers in child processes: both ends of the link, and what holds a child to its worker."""
