"""The admin under django-unfold."""

import pytest
from playwright.sync_api import Locator, Page, expect

from django_pgbroker.models import Execution, Job
from tests import factories

pytestmark = [
    pytest.mark.slow,
    pytest.mark.browser,
    pytest.mark.django_db(transaction=True),
    pytest.mark.usefixtures("theme"),
    pytest.mark.parametrize("theme", ["unfold"], indirect=True),
]


def brightness(element: Locator, name: str) -> float:
    """Return the brightness of a CSS colour property, from 0 to 1."""
    script = """(element, name) => {
        const canvas = new OffscreenCanvas(1, 1).getContext("2d");
        canvas.fillStyle = getComputedStyle(element)[name];
        canvas.fillRect(0, 0, 1, 1);
        const [red, green, blue] = canvas.getImageData(0, 0, 1, 1).data;
        return (red + green + blue) / 765;
    }"""
    return float(element.evaluate(script, name))


def test_a_bulk_action_runs(page: Page):
    cancelled, kept = factories.JobFactory.create_batch(2)
    page.goto("job/")
    page.locator(f".action-select[value='{cancelled.pk}']").check()
    page.locator("select[name=action]").select_option("cancel")
    page.locator("button[name=index]").click()
    expect(page.locator(".pgb-heading")).to_contain_text("Cancel")
    page.locator("[name=reason]").fill("duplicate")
    page.locator(".pgb-answer .pgb-main").click()
    expect(page.locator("#result_list")).to_be_visible()
    assert list(Job.objects.all()) == [kept]


@pytest.mark.parametrize(("chosen", "system"), [("light", "dark"), ("dark", "light")])
def test_inputs_and_badges_follow_the_chosen_mode(page: Page, chosen, system):
    factories.ScheduleFactory()
    page.emulate_media(color_scheme=system)
    page.goto("schedule/")
    page.evaluate("mode => Alpine.$data(document.documentElement).switchTheme(mode)", chosen)
    page.reload()
    assert (brightness(page.locator(".pgb-badge").first, "backgroundColor") > 0.5) == (chosen == "light")
    page.locator(".pgb-tools .pgb-button").first.click()
    page.wait_for_url("**/create/")
    fields = page.locator(".pgb-field :is(input:not([type=checkbox], [type=radio]), select, textarea):visible")
    expect(fields.first).to_be_visible()
    for field in fields.all():
        expect(field).to_have_css("border-top-width", "1px")
        background = brightness(field, "backgroundColor")
        assert abs(brightness(field, "borderTopColor") - background) > 0.1
        assert abs(brightness(field, "color") - background) > 0.5


def test_filters_open_by_keyboard(page: Page):
    factories.ErrorGroupFactory()
    page.goto("errorgroup/")
    page.locator("#searchbar").press("Tab")
    page.keyboard.press("Enter")
    expect(page.locator("#changelist-filter a").first).to_be_visible()


def test_a_text_filter_of_unfold_is_submitted(page: Page, settings, monkeypatch):
    settings.INSTALLED_APPS = [*settings.INSTALLED_APPS, "unfold.contrib.filters"]
    from unfold.contrib.filters.admin import TextFilter

    from tests.browser.unfold_urls import site

    class AttemptFilter(TextFilter):
        title = parameter_name = "attempt"

        def queryset(self, request, queryset):
            return queryset.filter(attempt=self.value()) if self.value() else queryset

    model_admin = site.get_model_admin(Execution)
    monkeypatch.setattr(model_admin, "list_filter", [AttemptFilter])
    monkeypatch.setattr(model_admin, "list_filter_submit", True, raising=False)
    factories.ExecutionFactory(attempt=1)
    factories.ExecutionFactory(attempt=2)
    page.goto("execution/")
    page.locator("a.filter-open-button").first.click()
    page.locator("input[name=attempt]:visible").fill("2")
    page.keyboard.press("Enter")
    expect(page.locator("#result_list tbody tr")).to_have_count(1)
