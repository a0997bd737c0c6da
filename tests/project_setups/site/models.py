"""The triggers on the project's table."""

from django.conf import settings
from django.contrib.auth.models import Group

if settings.SETUP == "pghistory":
    import pghistory

    @pghistory.track(pghistory.InsertEvent(), model_name="GroupEvent")
    class TrackedGroup(Group):
        class Meta:
            proxy = True


if settings.SETUP == "pgtrigger":
    import pgtrigger

    class ProtectedGroup(Group):
        class Meta:
            proxy = True
            triggers = (pgtrigger.Protect(name="no_inserts", operation=pgtrigger.Insert),)
