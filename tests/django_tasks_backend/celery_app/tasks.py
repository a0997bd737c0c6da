"""The tasks module of an app with optional support for another task queue."""

import another_task_queue  # noqa: F401
