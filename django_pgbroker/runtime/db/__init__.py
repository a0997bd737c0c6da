"""Everything about database connections. There are two kinds, and most modules concern only one.

**Our own connections** are psycopg connections that workers, maintenance and notifications use.

- ``connections`` opens them from Django's settings, as a ``bounded_connection`` that times out on the client.
- ``poolers`` finds out whether one goes through a pooler. If so, ``pooled_gateway`` runs the statements.
- ``shared_connection`` lets several threads take turns on one. The ``listener`` is such a connection, and receives the
  notifications that the ``notifier`` sends after a commit.

**Django's connections** belong to the project. Enqueueing and handlers use them, so we change as little as possible.

- ``django_connections`` inspects them, ``interruptions`` ends a running statement, and ``forks`` keeps them out of
  child processes. ``job_sessions`` resets them between jobs, and ``setting_changes`` lets async jobs share one.
- ``local_settings`` sends settings with each query. ``tenant_cursors`` uses that for the tenant, and ``session_limits``
  for a job's timeouts if ``shared_sessions`` finds a pooler.
- ``savepoints`` limits the savepoints that enqueueing uses in one transaction.
- ``second_connections`` borrows another one, for a write that must commit outside the caller's transaction.

``network_timeouts`` lets both kinds notice a server that has vanished.
"""
