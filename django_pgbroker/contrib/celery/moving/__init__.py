"""Move waiting tasks between ``pgbroker://`` and Redis or RabbitMQ, for ``manage.py pgbroker_move_tasks``.

Both directions take three steps, so a move can be repeated at any point:

1. The target stores a task and its receipt, atomically. A task that already has a receipt isn't stored again.
2. The task is removed from its source.
3. The receipt is deleted, because an equal message that follows is another task.

``inbound`` stores what it reads from ``redis`` or ``rabbitmq``. ``outbound`` sends jobs to a ``redis_target`` or a
``rabbitmq_target``. ``routes`` tells which of the app's queues a message is for.
"""
