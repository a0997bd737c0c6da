"""The example app's own admin pages."""

from pathlib import Path

import pytest
from django.test import Client

from example_project.documents.demonstration import TOUR
from example_project.documents.ingest import ingest_hundred
from example_project.documents.models import Batch, Document
from example_project.documents.summary import open_folders


@pytest.mark.parametrize("model", ["batch", "document", "catalogueentry"])
def test_admin_pages_are_read_only_and_escaped(admin_client: Client, model: str) -> None:
    batch, paths = Batch.objects.create(folder="/somewhere"), (Path("/somewhere/<b>one</b>.py"),)
    ingest_hundred(batch, paths, open_folders(batch, paths))
    place = f"/admin/documents/{model}/"

    listed = admin_client.get(place)

    assert listed.status_code == 200
    assert "<b>one" not in listed.content.decode()
    row = listed.context["cl"].result_list[0]
    assert admin_client.get(f"{place}{row.pk}/change/").status_code == 200
    assert admin_client.post(f"{place}{row.pk}/change/", {"path": "changed"}).status_code == 403
    assert admin_client.post(f"{place}{row.pk}/delete/", {"post": "yes"}).status_code == 403
    assert admin_client.get(f"{place}add/").status_code == 403
    assert Document.objects.get().path == "/somewhere/<b>one</b>.py"


def test_the_pages_that_the_demo_recommends_exist(admin_client: Client) -> None:
    assert [admin_client.get(f"/{path}").status_code for path in TOUR.values()] == [200] * len(TOUR)
    assert admin_client.get("/export/report.csv").status_code == 404
