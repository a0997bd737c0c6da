"""Let Celery's own worker consume from ``pgbroker://``. See "The Celery adapter" in docs/design.md.

In the worker's main process, the bootstep in ``step`` forks the ``sidecar``, and hands its tasks to Celery. Each
``delivery`` passes one job to Celery, and turns the outcome of its attempt into the job's.

The sidecar runs an ordinary ``Worker``, whose ``pool`` sends each job over a ``link`` instead of running it.
"""
