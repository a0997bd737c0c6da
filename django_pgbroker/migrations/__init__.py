"""The schema is defined by the SQL files in ``sql/``. Django's migration state only describes unmanaged models."""
