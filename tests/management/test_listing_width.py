"""Tables are narrowed to fit the terminal, and truncated names keep both ends."""

import pytest

from django_pgbroker.management.output.text import align_columns, fit_table

HEAD = ("id", "queue", "job type")


@pytest.mark.parametrize("width", [40, 60, 80, 200])
def test_lines_are_no_wider_than_the_terminal(width):
    rows = [["1", f"queue-of-customer-with-a-long-name-{number}", "shop.reports.yearly.render"] for number in range(12)]
    lines = align_columns(*fit_table(HEAD, rows, width))
    assert max(map(len, lines)) <= width
    assert len({line.split()[1] for line in lines[1:]}) == 12, "names are told apart by their ends"


def test_columns_are_cut_only_when_needed_and_keep_a_minimum_width():
    assert fit_table(HEAD, [["1", "mail", "shop.send"]], 80) == (HEAD, [["1", "mail", "shop.send"]])
    _, [row] = fit_table(HEAD, [["1", "q" * 50, "t" * 50]], 10)
    assert [len(cell) for cell in row] == [1, 7, 8]


def test_empty_columns_are_dropped_before_cells_are_cut():
    row = ["1", "q" * 20, "", "t" * 20, ""]
    head = ("id", "queue", "reason", "job type", "")
    assert fit_table(head, [row], 60) == (head, [row])
    assert fit_table(head, [row], 50) == (["id", "queue", "job type"], [["1", "q" * 20, "t" * 20]])


def test_tenant_column_is_dropped_if_it_has_only_the_default_tenant():
    head = ("id", "tenant", "job type")
    assert fit_table(head, [["1", "default", "t" * 20]], 30) == (["id", "job type"], [["1", "t" * 20]])
    assert fit_table(head, [["1", "acme", "t" * 20], ["2", "default", "t"]], 30)[0] == list(head)


def test_times_are_shortened_and_fingerprints_are_never_cut():
    head = ("fingerprint", "message", "last seen")
    row = ["00b7cf851d54880a", "order 0: the supplier answers 503", "2026-12-01T04:31:15Z"]
    assert fit_table(head, [row], 80) == (head, [row])
    _, [narrow] = fit_table(head, [row], 50)
    assert narrow == ["00b7cf851d54880a", "order 0: …wers 503", "12-01 04:31Z"]
    _, [narrowest] = fit_table(head, [row], 20)
    assert narrowest == ["00b7cf851d54880a", "ord…503", "12-01 04:31Z"]
