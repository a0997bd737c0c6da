"""The app of the Celery worker that the tests start."""

import json
from pathlib import Path

from celery import Celery

app = Celery()


@app.task(name="shop.record", bind=True)
def record(self, *args, **kwargs):
    draft = Path("draft")
    draft.write_text(json.dumps([args, kwargs]))
    draft.rename(self.request.id)
