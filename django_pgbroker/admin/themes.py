"""Support for admin themes. It uses only static files, so the admin classes are the same under every theme."""

from django.apps import apps
from django.forms import Media


def theme_media() -> Media:
    """Return the stylesheets and scripts that every page needs under the installed theme."""
    stylesheets, scripts = ["django_pgbroker/admin.css"], []
    if apps.is_installed("unfold"):
        stylesheets.append("django_pgbroker/unfold.css")
        scripts.append("django_pgbroker/unfold.js")
    return Media(css={"all": stylesheets}, js=scripts)
