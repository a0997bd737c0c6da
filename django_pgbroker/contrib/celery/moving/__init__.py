"""Move waiting tasks between ``pgbroker://`` and Redis or RabbitMQ, for ``manage.py pgbroker_move_tasks``.

A task leaves its source only after the target has confirmed it, so a kill can repeat one batch but loses nothing.
``celery migrate`` can't promise that: it pops a message from Redis before it stores it anywhere, doesn't wait for
RabbitMQ's confirmation, and skips the tasks that Redis holds for a killed worker.

``outbound`` sends jobs to one of the ``targets``. ``inbound`` stores what it reads from ``redis`` or ``rabbitmq``.
``routes`` tells which of the app's queues a message is for.
"""
