"""A simulated unreliable external service, which rejects the first request for each document."""

from django.db.models import F

from example_project.documents.models import CatalogueEntry

#: The catalogue's terms of use allow this many requests at the same time.
MAX_CONCURRENT_REQUESTS = 2


class CatalogueBusy(Exception):
    """The catalogue is busy. Try again later."""


def ask_catalogue(document_id: int) -> int:
    """Ask the catalogue to list a document, and return the number of requests for that document so far.

    The count is committed before the request is rejected, as a real service would remember its callers.

    Raises:
        CatalogueBusy: This was the first request.
        CatalogueEntry.DoesNotExist: The document has no catalogue entry.
    """
    CatalogueEntry.objects.filter(document_id=document_id).update(contact_count=F("contact_count") + 1)
    contacts = CatalogueEntry.objects.get(document_id=document_id).contact_count
    if contacts == 1:
        raise CatalogueBusy(f"The catalogue is busy and did not list document {document_id}.")
    return contacts
