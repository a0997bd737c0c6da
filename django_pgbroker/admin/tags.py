"""Link from your own admin pages to the jobs of an object."""

from typing import Any

from django.contrib import admin
from django.db.models import Model
from django.utils.html import format_html_join
from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.access import uses_job_tables
from django_pgbroker.admin.databases import database_url
from django_pgbroker.admin.display import NOTHING, list_link
from django_pgbroker.conf import get_settings
from django_pgbroker.domain.errors import InvalidOption
from django_pgbroker.domain.options import read_tags
from django_pgbroker.models import Job
from django_pgbroker.presenters.text import tag_search


def jobs_link(site: admin.AdminSite = admin.site) -> Any:
    """Return a field for `list_display` or `readonly_fields` that links to the jobs tagged with the object.

    With `QUEUE_DATABASES`, the field has a link for each database.

    Args:
        site: The admin site that has the job list.

    Examples:
        ```python
        class OrderAdmin(admin.ModelAdmin):
            readonly_fields = [jobs_link()]
        ```
    """

    @admin.display(description=_("Jobs"))
    def pgbroker_jobs(obj: Model) -> str:
        try:
            [tag] = read_tags(obj)
        except InvalidOption:  # The add page has an unsaved object.
            return NOTHING
        if not uses_job_tables() or not site.is_registered(Job):
            return NOTHING
        settings, search = get_settings(), tag_search(tag)
        if not settings.has_several_databases:
            return list_link(site, Job, _("View jobs"), q=search)
        links = [
            (database_url(site, Job, alias, q=search), _("View jobs in “%(database)s”") % {"database": alias})
            for alias in settings.databases
        ]
        return format_html_join(", ", '<a href="{}">{}</a>', links)

    return pgbroker_jobs
