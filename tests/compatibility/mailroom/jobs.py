"""Job handlers."""

from django_pgbroker import job

from .tasks import record


@job("mailroom.print", queue="print", sequence_key="printer:{printer}")
def print_page(printer, page):
    record(f"page {page}")


@job("mailroom.stamp")
def stamp(): ...
