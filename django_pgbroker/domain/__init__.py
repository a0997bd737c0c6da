"""Business rules and value types in pure Python. Nothing here uses the database or imports Django."""
