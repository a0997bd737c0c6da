"""The models that the pipeline in docs/write/workflows.md uses."""

from django.db import models


class Document(models.Model):
    is_published = models.BooleanField(default=False)

    def __str__(self):
        return f"document {self.pk}"


class Page(models.Model):
    document = models.ForeignKey(Document, models.CASCADE)
    tokens = models.IntegerField()
    text = models.TextField(default="")
    vector = models.JSONField(null=True)

    def __str__(self):
        return f"page {self.pk}"
