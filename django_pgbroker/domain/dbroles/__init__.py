"""Database roles and row-level security: the declaration, and its comparison with a database."""
