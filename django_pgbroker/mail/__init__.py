"""An email backend that sends each message as a job.

``backend`` decides what to enqueue, ``messages`` converts between a message and a job's arguments, and ``delivery`` has
the job type.
"""

from django_pgbroker.mail.backend import EmailBackend

__all__ = ["EmailBackend"]
