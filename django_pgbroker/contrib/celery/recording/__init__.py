"""Record the outcomes of tasks that Celery's workers take from another broker, with ``PGBROKER["CELERY_RECORD"]``.

In the worker's main process, ``step`` and ``outcomes`` pass each outcome to a forked process, the ``recorder``. That
process keeps them in a ``buffer`` until its ``writer`` has stored them. ``redrive`` sends a job back to the broker.
"""
