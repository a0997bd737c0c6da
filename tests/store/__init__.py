"""Tests for the SQL statements: headers, query plans, behavior and races between connections."""
