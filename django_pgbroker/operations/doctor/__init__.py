"""The checks of ``pgbroker_doctor``. Each inspects the server, tables or workers and returns a ``Finding``."""
