"""The admin under Django's own theme, Unfold, Jazzmin and Grappelli."""

import pytest
from playwright.sync_api import Page, expect

from django_pgbroker.models import DeadLetter, Job
from tests import factories
from tests.admin.test_dashboard import make_problems
from tests.browser.test_layout import overflow_width

pytestmark = [
    pytest.mark.slow,
    pytest.mark.browser,
    pytest.mark.django_db(transaction=True),
    pytest.mark.usefixtures("theme"),
    pytest.mark.parametrize("theme", ["django", "unfold", "jazzmin", "grappelli"], indirect=True),
]

#: Returns the texts that are small, faint, clipped, covered by an image, or wrapped after every few letters.
UNREADABLE = """() => {
    const canvas = new OffscreenCanvas(1, 1).getContext("2d", {willReadFrequently: true});
    const luminance = colours => {
        for (const colour of ["white", ...colours]) {
            canvas.fillStyle = colour;
            canvas.fillRect(0, 0, 1, 1);
        }
        const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map(each => (each / 255) ** 2.2);
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
    };
    const backgrounds = each =>
        each ? [...backgrounds(each.parentElement), getComputedStyle(each).backgroundColor] : [];
    const content = document.querySelector("#pgb-page") ?? document.querySelector("#content");
    const texts = content.querySelectorAll(":not(svg *, option, .pgb-unseen, .material-symbols-outlined)");
    return [...texts].flatMap(each => {
        const hasText = [...each.childNodes].some(node => node.data?.trim()) || each.matches("select, textarea");
        if (!hasText || !each.checkVisibility()) return [];
        const style = getComputedStyle(each), behind = backgrounds(each), box = each.getBoundingClientRect();
        const ratio = luminance([...behind, style.color]) / luminance(behind);
        const faults = {
            faint: Math.max(ratio, 1 / ratio) < 3.5,
            small: parseFloat(style.fontSize) < 10,
            clipped: each.matches("button") && each.scrollWidth > each.clientWidth,
            narrow: box.width < 40 && box.height > 100,
            covered: style.backgroundImage !== "none",
        };
        return Object.keys(faults).filter(name => faults[name]).map(name => `${name}: ${each.outerHTML.slice(0, 100)}`);
    });
}"""


@pytest.mark.parametrize("mode", ["light", "dark"])
def test_pages_are_readable(page: Page, settings, mode):
    settings.JAZZMIN_UI_TWEAKS = {"default_theme_mode": "auto"}
    make_problems()
    dead = factories.ArchivedJobFactory(dead=True)
    page.emulate_media(color_scheme=mode)
    for url in ("./", "job/", "errorgroup/", f"deadletter/{dead.pk}/change/", "schedule/"):
        page.goto(url)
        assert page.evaluate(UNREADABLE) == [], url
        assert overflow_width(page, "html") == 0, url
    page.locator(".pgb-tools .pgb-button").first.click()
    page.wait_for_url("**/create/")
    expect(page.locator(".pgb-field textarea").first).to_have_css("border-top-width", "1px")
    assert page.evaluate(UNREADABLE) == []


def test_the_dashboard_keeps_the_menu_of_the_theme(page: Page):
    others = page.locator("a[href$='/auth/group/']")
    page.goto("job/")
    expected = others.count()
    page.goto("./")
    assert others.count() == expected
    # A theme's stylesheet separates the items of its breadcrumbs.
    expect(page.locator("li", has_text="\N{SINGLE RIGHT-POINTING ANGLE QUOTATION MARK}")).to_have_count(0)
    assert page.locator("#pgb-problems").bounding_box()["width"] > 800  # type: ignore[index]


def test_page_through_jobs_and_redrive_one(page: Page):
    oldest, *_ = factories.ArchivedJobFactory.create_batch(120, dead=True)
    rows = page.locator("#result_list tbody tr")
    page.goto("job/")
    page.locator(".pgb-tab-dead").click()
    expect(rows).to_have_count(100)
    page.locator("a[rel=next]").click()
    expect(rows).to_have_count(20)
    page.locator(".field-number a").last.click()
    page.get_by_role("button", name="Redrive").click()
    page.locator("[name=confirmed]").click()
    expect(page.locator(".pgb-job-summary .pgb-pending")).to_be_visible()
    for message in page.locator(".alert:has(a)").all():
        expect(message.locator("a")).to_have_css("color", message.evaluate("each => getComputedStyle(each).color"))
    assert (Job.objects.get().pk, DeadLetter.objects.count()) == (oldest.pk, 119)


def test_select_rows_and_run_an_action(page: Page):
    kept, *_ = factories.JobFactory.create_batch(4)
    boxes, selected = page.locator(".action-select"), page.locator(".action-select:checked")
    page.goto("job/")
    page.locator("#action-toggle").check()
    expect(selected).to_have_count(4)
    page.locator("#action-toggle").uncheck()
    boxes.first.check()
    boxes.nth(2).click(modifiers=["Shift"])
    expect(page.locator(".action-counter")).to_contain_text("3")
    expect(page.locator("tr.selected")).to_have_count(3)
    page.locator("select[name=action]").select_option("cancel")
    page.locator("button[name=index]").click()
    expect(page.get_by_role("heading", name="Cancel")).to_be_visible()
    page.locator("[name=reason]").fill("duplicate")
    page.locator(".pgb-answer .pgb-main").click()
    expect(page.locator("#result_list")).to_be_visible()
    assert list(Job.objects.all()) == [kept]


def test_filter_and_search_another_list_by_keyboard(page: Page, theme):
    if theme in {"django", "unfold"}:
        pytest.skip("These themes draw their own filters.")
    mail = factories.QueueFactory(name="mail")
    first, _ = factories.ExecutionFactory.create_batch(2, queue=mail)
    factories.ExecutionFactory()
    rows = page.locator("#result_list tbody tr")
    page.goto("execution/")
    page.locator(".pgb-job-filters summary", has_text="Queue").press("Enter")
    page.locator(".pgb-job-filters").get_by_role("link", name="mail", exact=True).press("Enter")
    expect(rows).to_have_count(2)
    page.locator("#searchbar").fill(str(first.job_id))
    page.keyboard.press("Enter")
    expect(rows).to_have_count(1)
    assert f"queue={mail.pk}" in page.url
