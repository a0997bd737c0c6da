"""Let one of many workers respond to each job. See "Waking workers" in docs/design.md.

- ``rotation`` chooses the responder for each notification, and ``member`` applies that choice to a worker's pollers.
  Only ``coordinator`` reads the clock, listens and sends, so ``tests/waking`` can simulate the rest.
- ``schedule`` decides when a worker polls a shared queue, and for how many jobs. It combines four parts that don't know
  each other: the worker's ``role``, the ``timer`` for scheduled jobs, the ``stream`` of notifications, and the
  ``handover`` of jobs to other workers.
"""
