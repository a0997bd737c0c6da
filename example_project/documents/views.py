"""An Export button with a progress bar. The job reads the files again, and its result is the CSV file."""

from django.contrib.admin.views.decorators import staff_member_required
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render

from django_pgbroker import JobHandle, PgbrokerError
from example_project.documents.jobs import export_report

SESSION_KEY = "export_job_id"


@staff_member_required
def export(request: HttpRequest) -> HttpResponse:
    if request.method == "POST":
        request.session[SESSION_KEY] = export_report.enqueue().id
        return redirect("export")
    return render(request, "documents/export.html", {"job_id": request.session.get(SESSION_KEY), "title": "Export"})


@staff_member_required
def download(request: HttpRequest) -> HttpResponse:
    try:
        text = JobHandle(request.session[SESSION_KEY]).result()
    except (KeyError, PgbrokerError):
        raise Http404("There is no finished export. Click Export first.") from None
    return HttpResponse(text, "text/csv", headers={"Content-Disposition": 'attachment; filename="report.csv"'})
