"""Tasks that run on both kinds of worker."""

import os

from django.db import transaction

from tests.celery_broker.shop.app import app


@app.task(name="visit")
def visit(path):
    """Append the kind of worker that runs this task."""
    return [*path, "celery" if "CELERY_WORKER" in os.environ else "pgbroker"]


@app.task(name="retry_in_transaction", bind=True)
def retry_in_transaction(self):
    with transaction.atomic():
        if not self.request.retries:
            raise self.retry(countdown=0)
    return visit([])
