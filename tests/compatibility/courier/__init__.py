"""The mailroom's Celery app with the features that 0.5.0 added. It runs on that release and on the working tree."""
