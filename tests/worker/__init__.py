"""Unit tests for the worker's components, and tests of complete workers running in threads against PostgreSQL."""
