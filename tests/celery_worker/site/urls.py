"""A task that only the URLconf imports."""

from celery import shared_task

urlpatterns = []


@shared_task(name="from_urls")
def from_urls():
    return "found"
