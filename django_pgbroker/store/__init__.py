"""Database access: named SQL statements and the functions that run them.

The statements of ``claim.py`` are in ``claim.sql``, and so on. ``statement.py`` describes the file format. The
docstrings of the models explain the columns.

A function that takes a ``Gateway`` runs on an internal connection and raises psycopg's exceptions. One that takes a
``CallerGateway`` runs on the caller's Django connection and raises Django's. A ``send_`` function returns a cursor
without waiting, so that several statements can share a pipeline.
"""
