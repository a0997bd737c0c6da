"""Factories for the example's models."""

from pathlib import Path

import factory

from example_project.documents.models import Batch, CatalogueEntry, Document


class BatchFactory(factory.django.DjangoModelFactory):
    class Meta:
        model = Batch

    folder = "/sources"


class DocumentFactory(factory.django.DjangoModelFactory):
    class Meta:
        model = Document
        skip_postgeneration_save = True

    batch = factory.SubFactory(BatchFactory)
    path = factory.LazyAttributeSequence(lambda document, n: f"{document.batch.folder}/module_{n}.py")

    @factory.post_generation
    def source(self, create, content):
        """Pass ``source=b"..."`` to also write the file."""
        if content is not None:
            Path(self.path).write_bytes(content)


class CatalogueEntryFactory(factory.django.DjangoModelFactory):
    class Meta:
        model = CatalogueEntry

    document = factory.SubFactory(DocumentFactory)
