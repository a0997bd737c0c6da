"""A project's templates, filters and scripts apply to the admin's pages."""

import re
import sys
from copy import deepcopy

import django
import pytest
from django.contrib import admin
from django.contrib.admin.views.main import ChangeList
from django.forms import Media

from django_pgbroker.admin.base import ReadOnlyAdmin
from django_pgbroker.models import Worker
from tests import factories
from tests.admin.pages import detail_url, list_url
from tests.admin.test_action_pages import action_url

LIST_BLOCKS = ["search", "filters", "date_hierarchy", "result_list", "pagination"]
DETAIL_BLOCKS = ["form_top", "field_sets", "after_field_sets", "after_related_objects", "submit_buttons_bottom"]

under_both_kinds_of_theme = pytest.mark.parametrize("theme", ["django", "jazzmin"], indirect=True)


@pytest.fixture
def theme(request, settings):
    if request.param != "django":
        pytest.importorskip(request.param)
        settings.INSTALLED_APPS = [request.param, *settings.INSTALLED_APPS]


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.fixture
def worker_admin(settings, tmp_path):
    templates = deepcopy(settings.TEMPLATES)
    templates[0]["DIRS"] = [tmp_path]
    settings.TEMPLATES = templates
    return admin.site.get_model_admin(Worker)


@under_both_kinds_of_theme
@pytest.mark.usefixtures("theme")
@pytest.mark.parametrize(
    ("parent", "option", "blocks"),
    [("list", "change_list_template", LIST_BLOCKS), ("detail", "change_form_template", DETAIL_BLOCKS)],
)
def test_each_block_can_be_extended(operator, worker_admin, monkeypatch, tmp_path, *, parent, option, blocks):
    extended = "".join(f"{{% block {name} %}}{{{{ block.super }}}}[{name}]{{% endblock %}}" for name in blocks)
    (tmp_path / "own.html").write_text(f'{{% extends "django_pgbroker/admin/{parent}.html" %}}{extended}')
    monkeypatch.setattr(worker_admin, option, "own.html")
    worker = factories.WorkerFactory()

    page = operator.get(list_url("worker") if parent == "list" else detail_url("worker", worker.pk)).content.decode()
    assert [page.count(f"[{name}]") for name in blocks] == [1] * len(blocks)


@under_both_kinds_of_theme
@pytest.mark.usefixtures("theme")
def test_a_filter_keeps_its_own_template(operator, worker_admin, monkeypatch, tmp_path):
    class HostFilter(admin.SimpleListFilter):
        title = parameter_name = "host"
        template = "host.html"

        def lookups(self, request, model_admin):
            return [("a", "A")]

        def queryset(self, request, queryset):
            return queryset

    (tmp_path / "host.html").write_text('<input name="{{ spec.parameter_name }}">')
    monkeypatch.setattr(worker_admin, "list_filter", [HostFilter])

    assert b'<input name="host">' in operator.get(list_url("worker")).content


@under_both_kinds_of_theme
@pytest.mark.usefixtures("theme")
def test_a_list_loads_the_scripts_of_its_admin_class(operator, monkeypatch):
    inherited = ReadOnlyAdmin.media.fget
    monkeypatch.setattr(ReadOnlyAdmin, "media", property(lambda self: inherited(self) + Media(js=["shop/own.js"])))

    page = operator.get(list_url("worker")).content.decode()
    assert page.count('shop/own.js"></script>') == page.count('jquery.init.js"></script>') == 1


@under_both_kinds_of_theme
@pytest.mark.usefixtures("theme")
def test_a_script_that_a_view_adds_again_is_loaded_once(operator, monkeypatch):
    inherited = ReadOnlyAdmin.changelist_view

    def changelist_view(self, request, extra_context=None):
        response = inherited(self, request, extra_context)
        response.context_data["media"] += Media(js=["admin/js/jquery.init.js"])
        return response

    monkeypatch.setattr(type(admin.site.get_model_admin(Worker)), "changelist_view", changelist_view)

    assert render_list(operator, admin.site.get_model_admin(Worker).changelist_view).count("jquery.init.js") == 1


def render_list(operator, view):
    """Call ``view`` directly, because the URLconf has bound the admin's original view."""
    return view(operator.get(list_url("worker")).wsgi_request).render().content.decode()


@under_both_kinds_of_theme
@pytest.mark.usefixtures("theme")
def test_djangos_own_view_renders_the_list(operator, worker_admin):
    factories.WorkerFactory.create_batch(2)

    page = render_list(operator, lambda request: admin.ModelAdmin.changelist_view(worker_admin, request))
    assert page.count(f'class="field-{worker_admin.list_display[0]}') == 2


@under_both_kinds_of_theme
@pytest.mark.usefixtures("theme")
def test_an_editable_list_has_its_management_form(operator, worker_admin, monkeypatch):
    monkeypatch.setattr(worker_admin, "list_display", ["id", "hostname"])
    monkeypatch.setattr(worker_admin, "list_editable", ["hostname"])
    monkeypatch.setattr(worker_admin, "get_changelist", lambda request: ChangeList)
    monkeypatch.setattr(worker_admin, "has_change_permission", lambda request, obj=None: True)
    factories.WorkerFactory()

    names = re.findall(r'name="(form-[^"]+)"', operator.get(list_url("worker")).content.decode())
    assert {"form-TOTAL_FORMS", "form-0-id", "form-0-hostname"} <= set(names)


@pytest.mark.skipif(django.VERSION < (6, 1), reason="The admin's scripts have a nonce since Django 6.1.")
def test_the_scripts_of_a_list_have_the_nonce(operator, worker_admin):
    page = render_list(operator, lambda request: worker_admin.changelist_view(request, {"csp_nonce": "abc"}))

    scripts = re.findall(r"<script[^>]*>", page)
    assert scripts
    assert [script for script in scripts if 'nonce="abc"' not in script] == []


@pytest.mark.oldest
@pytest.mark.parametrize(("parent", "option"), [("list", "change_list_template"), ("detail", "change_form_template")])
def test_object_tools_can_be_added(operator, worker_admin, monkeypatch, tmp_path, *, parent, option):
    tools = "{% block object-tools %}[tools]{% endblock %}"
    write(tmp_path / "own.html", f'{{% extends "django_pgbroker/admin/{parent}.html" %}}{tools}')
    monkeypatch.setattr(worker_admin, option, "own.html")
    worker = factories.WorkerFactory()

    page = operator.get(list_url("worker") if parent == "list" else detail_url("worker", worker.pk))
    assert page.content.count(b"[tools]") == 1


@pytest.mark.usefixtures("worker_admin")
@pytest.mark.parametrize(
    ("name", "block"), [("change_list", "content"), ("change_form", "content"), ("app_index", "footer")]
)
def test_an_override_of_djangos_page_applies(operator, tmp_path, name, block):
    own = f"{{% block {block} %}}[own]{{{{ block.super }}}}{{% endblock %}}"
    write(tmp_path / f"admin/{name}.html", f'{{% extends "admin/{name}.html" %}}{own}')
    urls = {
        "change_list": list_url("worker"),
        "change_form": detail_url("worker", factories.WorkerFactory().pk),
        "app_index": "/admin/django_pgbroker/",
    }

    assert b"[own]" in operator.get(urls[name]).content


@pytest.mark.usefixtures("worker_admin")
@pytest.mark.parametrize(
    ("name", "model"), [("search_form", "execution"), ("change_list_results", "job"), ("actions", "job")]
)
def test_an_override_of_a_part_of_the_list_applies(operator, tmp_path, name, model):
    write(tmp_path / f"admin/django_pgbroker/{name}.html", "[own]")
    factories.JobFactory()

    assert b"[own]" in operator.get(list_url(model)).content


OWN_BASE = "{% block content %}{% endblock %}"


@pytest.mark.parametrize(
    ("base", "is_first", "has_djangos_list"),
    [
        pytest.param('{% extends "admin/base.html" %}', True, True, id="extends"),
        pytest.param(f'<link href="/static/admin/css/base.css">{OWN_BASE}', True, True, id="copies"),
        pytest.param(OWN_BASE, False, True, id="shadowed"),
        pytest.param(OWN_BASE, True, False, id="replaces"),
    ],
)
def test_only_a_theme_that_replaces_djangos_gets_other_markup(
    operator, settings, monkeypatch, tmp_path, *, base, is_first, has_djangos_list
):
    write(tmp_path / "own_theme/templates/admin/base.html", base)
    write(tmp_path / "own_theme/templates/admin/change_list.html", '{% extends "admin/change_list.html" %}')
    monkeypatch.syspath_prepend(tmp_path)
    installed = settings.INSTALLED_APPS
    settings.INSTALLED_APPS = ["own_theme", *installed] if is_first else [*installed, "own_theme"]
    del sys.modules["own_theme"]

    page = operator.get(list_url("execution")).content
    assert (b'id="changelist-filter"' in page, b"pgb-job-filters" in page) == (has_djangos_list, not has_djangos_list)


def test_a_project_can_remove_the_heading_of_a_confirmation_page(operator, worker_admin, tmp_path):
    base = '{% extends "admin/base_site.html" %}{% block content_title %}{% endblock %}'
    write(tmp_path / "admin/base_site.html", base)
    url = action_url("job", factories.JobFactory(), "postpone")

    response = operator.post(url)

    content = response.content.decode().partition('id="content"')[2]
    assert response.context["title"] not in content.partition('id="content-main"')[0]
    assert 'id="content-main"' in content
