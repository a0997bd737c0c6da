"""Tables are narrowed to fit the terminal."""

import pytest

from django_pgbroker.management.output.text import fit_table

HEAD = ("id", "queue", "job type")


@pytest.mark.parametrize("width", [40, 60, 80, 200])
def test_each_row_is_one_line_no_wider_than_the_terminal(width):
    rows = [["1234567890123456", "queue of a customer with a long name", "shop.reports.yearly.render"]] * 12
    lines = fit_table(HEAD, rows, width)
    assert max(map(len, lines)) <= width
    assert [line.split()[0] for line in lines[1:]] == ["1234567890123456"] * 12


@pytest.mark.parametrize("width", [80, 200])
def test_text_is_neither_markup_nor_a_control_sequence(width):
    _, line = fit_table(HEAD, [["1", "[bold]a[/b] :smile: \x1b[2J\n", "t" * 100]], width)
    assert r"[bold]a[/b] :smile: \x1b[2J\n" in line


def test_unimportant_columns_are_dropped_before_cells_are_cut():
    head, row = ("id", "tenant", "reason", "host", "type"), ["1", "default", "", "h" * 10, "t" * 20]

    def fit(rows, width):
        return fit_table(head, rows, width, ["host"])[0].split()

    assert fit([row], 80) == list(head)
    assert fit([row], 40) == ["id", "host", "type"]
    assert fit([row], 30) == ["id", "type"]
    assert fit([row, ["2", "acme", "", "", ""]], 40) == ["id", "tenant", "type"]


def test_times_are_shortened_and_fingerprints_are_never_cut():
    head = ("fingerprint", "message", "last seen")
    row = ["00b7cf851d54880a", "order 0: the supplier answers 503", "2026-12-01T04:31:15Z"]
    assert fit_table(head, [row], 80)[1].split("  ") == row
    assert fit_table(head, [row], 50)[1].split("  ") == ["00b7cf851d54880a", "order 0: the supp…", "12-01 04:31Z"]


def test_names_that_differ_at_their_end_can_be_told_apart():
    names = [f"shop.notifications.[bold]tasks.send_order_confirmation_{each}" for each in ("email", "sms")]
    lines = fit_table(["id", "type"], [["1", name] for name in names], 30)

    assert [(line[4:9], line[-3:], len(line)) for line in lines[1:]] == [("shop.", "ail", 30), ("shop.", "sms", 30)]
