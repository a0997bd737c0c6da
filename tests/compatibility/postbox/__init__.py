"""The mailroom's Celery app, whose tasks 0.4.0 stores in another queue or order than later releases."""
