"""A backend like those for IAM authentication. The settings hold a placeholder instead of the login."""

from django.db.backends.postgresql import base


class DatabaseWrapper(base.DatabaseWrapper):
    def get_connection_params(self):
        return self._log_in(super().get_connection_params(), "get_connection_params")

    def get_new_connection(self, conn_params):
        connection = super().get_new_connection(self._log_in(conn_params, "get_new_connection"))
        # Like PostGIS, which looks up its types.
        connection.execute("select 1")
        connection.commit()
        return connection

    def _log_in(self, params, method):
        credentials = self.settings_dict["CREDENTIALS"]
        return {**params, "user": credentials[method]} if method in credentials else params
