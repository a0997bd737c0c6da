"""Let Celery's own worker consume from ``pgbroker://``. See "The Celery adapter" in docs/design.md.

In the worker's main process, the bootstep in ``step`` forks the ``sidecar``, and hands its tasks to Celery. Each
``delivery`` follows one task to its outcome, and ``receivers`` add what only the process that runs it knows.

The sidecar runs an ordinary ``Worker``, whose ``pool`` sends each job over a ``link`` instead of running it.
"""
