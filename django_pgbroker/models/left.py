"""Read the start of a long text."""

from typing import Any

from django.db.models import functions


class Left(functions.Left):
    """Django's ``Left``. A SQL_ASCII database would cut a character in two, so it returns the whole text there."""

    def as_postgresql(self, compiler: Any, connection: Any, **extra: Any) -> Any:
        connection.ensure_connection()
        if connection.connection.info.parameter_status("server_encoding") == "SQL_ASCII":
            return compiler.compile(self.get_source_expressions()[0])
        return self.as_sql(compiler, connection, **extra)
