"""Run a worker inside the web server, for ``PGBROKER["WORKER_IN_PROCESS"]``.

``servers`` decides when it starts and stops, ``election`` picks one of the server's processes, and ``runner`` runs it.
``connections`` applies to the requests of all of them.
"""
