"""``pgbroker_jobs list --search`` finds what the admin's search finds."""

from types import SimpleNamespace

import pytest

from django_pgbroker.domain.payload import ENCRYPTED_KEY
from django_pgbroker.operations.queries import job_finder, job_search
from tests import factories
from tests.admin.test_job_list import ago, get, ids, in_each_table, newest_first, tag
from tests.factories import ArchivedJobFactory, ExecutionFactory, JobFactory
from tests.management.commands import has_control_characters, jobs

pytestmark = [pytest.mark.django_db, pytest.mark.oldest]


def search(text, *options):
    return [job["id"] for job in jobs("list", "--json", f"--search={text}", *options).json["jobs"]]


def test_both_find_the_same_jobs(operator):
    live, *_ = in_each_table({"order_id": 424242, "to": {"name": "Zoë O'Neil"}}, "req-9f", attempt=1)
    ExecutionFactory(failed=True, job_id=live.pk, error_message="connection refused", finished_at=ago(seconds=1))
    in_each_table({"order_id": live.pk})
    tag(live, "order:42")
    tag(ArchivedJobFactory(finished_at=ago(days=9)), "order:42")
    old = ArchivedJobFactory(finished_at=ago(days=9), arguments={"order_id": 424242})

    for text in [
        "RECEIPT", "order:42", "tag:order:42", "order:42 receipt", "req-9f", "order_id=424242", "424242", str(live.pk),
        f'"{live.pk}"', f"id:{old.pk}", 'to.name="Zoë O\'Neil"', '"connection refused"', "error:valueerror",
    ]:  # fmt: skip
        assert search(text) == ids(get(operator, q=text)) != [], text
    assert search("%") == search("id:x") == []
    assert old.pk in search("424242", "--finished-after", "30d")


def test_pages_list_every_match_once_in_order(monkeypatch):
    monkeypatch.setattr(job_finder, "SEARCH_BATCH", 2)
    monkeypatch.setattr(job_finder, "SEARCH_TAGS", 2)
    matches = []
    for _ in range(2):
        matches += [*in_each_table({"name": "ada"}), tag(ArchivedJobFactory(), "ada"), tag(JobFactory(), "ada")]
        in_each_table()
        in_each_table()
    tag(matches[0], "ada")

    found, after = [], []
    for _ in range(4):
        page = jobs("list", "--search", "ada", "--json", "--limit", "3", *after).json
        found += [job["id"] for job in page["jobs"]]
        after = ["--after", str(page["next_after"])]

    assert (found, page["next_after"]) == (newest_first(*matches), None)


@pytest.mark.parametrize("text", ["receipt", "tag:all"])
def test_filters_narrow_a_search(text):
    group = factories.RunGroupFactory()
    live, completed, dead = own = in_each_table(tenant__name="acme")
    members = in_each_table(run_group=group, queue__name="mail")
    for job in own + members:
        tag(job, "all")

    assert search(text, "--tenant", "acme") == newest_first(*own)
    assert search(text, "--group", group.name) == search(text, "--queue", "mail") == newest_first(*members)
    for options, expected in {
        "--state pending --state dead": [live, dead],
        "--finished": [completed, dead],
        "--fingerprint 000000000000002a": [dead],
        "--error order": [dead],
        "--state running": [],
    }.items():
        assert search(text, "--tenant", "acme", *options.split()) == newest_first(*expected), options


def test_the_table_has_live_and_finished_jobs_with_their_errors():
    live, *_ = found = in_each_table(attempt=1)
    ExecutionFactory(failed=True, job_id=live.pk, error_message="refused\x1b[2J", finished_at=ago(seconds=1))

    result = jobs("list", "--search", "receipt")

    assert [int(row[0]) for row in result.rows] == newest_first(*found)
    assert "refused" in result.out
    assert not has_control_characters(result.out)
    assert "--finished-after" in result.error


@pytest.mark.parametrize(
    "arguments",
    [[" "], [" ".join("abcdefghijklm")], ["x" * 1_001], ["a\x00"], ["\udcff"], ["x", "--state=pending", "--error=x"]],
)
def test_an_invalid_search_is_an_error(arguments):
    result = jobs("list", "--search", *arguments)
    assert (result.status, result.code, result.out) == (1, "invalid_option", "")


def test_parts_of_values_are_found(operator):
    arguments = {"to": [{"email": "user2996@example.com"}], "order_id": 987654, "note": "50% (off)"}
    found = in_each_table(arguments, "Req-9f31", queue__name="payments")
    others = in_each_table({"to": "user300@example.com", "order_id": 9876543})
    for job, other in zip(found, others, strict=True):
        tag(tag(job, "Customer:acme"), "order:42")
        tag(other, "order:421")

    for text in [
        "user299", "  USER299 ", "2996", "user2996@Example.com", "(off", "0%", "customer:ac", "order:42", "req-9F",
        "Payments", "queue:payments", "#987654", "order_id = 987654", "order_id= 987654", "Tag: order:42",
    ]:  # fmt: skip
        assert search(text) == ids(get(operator, q=text)) == newest_first(*found), text
    for text in (f"#{found[0].pk}", f"ID: {found[0].pk}"):
        assert search(text) == ids(get(operator, q=text)) == [found[0].pk]
    for text in ("user2.9", "email", "to.email=user299", "tag:order:4", "98765"):
        assert search(text) == [], text
    assert "order_id=42" in jobs("list", "--search", "98765").error


def test_sensitive_arguments_are_not_searched(operator, monkeypatch):
    declared = SimpleNamespace(names=("shop.pay",), sensitive={"card"})
    monkeypatch.setattr(job_search, "registry", SimpleNamespace(all=lambda: [declared]))
    stored = {"card": "visa-4242", "shop": "north", ENCRYPTED_KEY: {"pin": "gAAAAtoken"}}
    secret = in_each_table(stored, job_type__name="shop.pay")
    public = in_each_table({"card": "visa-4242"})

    for text, expected in {"visa": public, "card=visa-4242": public, "gAAAA": [], "nort": secret}.items():
        assert search(text) == ids(get(operator, q=text)) == newest_first(*expected), text


def test_an_error_class_matches_without_its_module():
    dead = ArchivedJobFactory(dead=True, error_class="builtins.KeyError")

    for name, expected in {"KeyError": [dead.pk], "builtins.KeyError": [dead.pk], "Error": []}.items():
        listed = jobs("list", "--json", "--state=dead", f"--error-class={name}").json["jobs"]
        assert [job["id"] for job in listed] == expected


@pytest.mark.parametrize("rows_per_state", [2, 100])
@pytest.mark.parametrize("options", ["--state scheduled", "--queue default", "--type shop.send_receipt"])
def test_pages_are_in_id_order_whichever_index_is_read(monkeypatch, rows_per_state, options):
    monkeypatch.setitem(job_finder.SCAN_ROWS, "state", rows_per_state)
    monkeypatch.setattr(job_finder, "SEARCH_BATCH", 2)
    matches = [JobFactory(scheduled=True, available_at=ago(hours=-hours)) for hours in (3, 1, 5, 2, 4)]
    JobFactory(queue__name="other", job_type__name="shop.other_receipt")

    first = search("receipt", "--limit", "3", *options.split())
    rest = search("receipt", "--after", str(first[-1]), *options.split())

    assert first + rest == newest_first(*matches)


@pytest.mark.parametrize("options", ["--state scheduled", "--queue rare"])
def test_a_rare_state_or_queue_is_found_without_reading_the_backlog(
    monkeypatch, django_assert_max_num_queries, options
):
    monkeypatch.setattr(job_finder, "SEARCH_BATCH", 2)
    rare = JobFactory(scheduled=True, queue__name="rare")
    JobFactory.create_batch(100)

    with django_assert_max_num_queries(45):
        assert search("receipt", *options.split()) == [rare.pk]
