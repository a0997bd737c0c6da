"""Rules for job dependencies and run groups."""
