"""Publish messages to brokers and webhooks when your transaction commits.

``publishing`` stores a message as a job, ``job_types`` declares a job type for each destination, ``delivery`` is its
handler, and ``senders`` has a module for each protocol.
"""

from django_pgbroker.outbox.publishing import apublish, publish

__all__ = ["apublish", "publish"]
