"""The table and chart of `make bench`."""

from xml.etree import ElementTree

from tools.bench_peers.chart import svg
from tools.bench_peers.report import markdown, summarize_last_quarter


def row(label, *rounds, errors=(), skipped=""):
    return {"label": label, "rounds": rounds, "errors": errors, "skipped": skipped}


def results(**rows):
    return {"machine": "2 cores", "versions": {"Python": "3.13"}, "settings": {"fsync": "on"}, "rows": rows}


def test_table_shows_the_medians_of_the_measured_columns():
    text = markdown(results(pgbroker=row("Ours", {"noop": 9000, "idle": 0}, {"noop": 1000}, {"noop": 2000})))

    assert "| System | No-op jobs/s | Idle transactions/s |" in text
    assert "| Ours | 2,000 | 0.00 |" in text


def test_ratios_pair_results_from_the_same_round():
    ours = row("Ours", {"noop": 100, "idle": 1}, {"noop": 900}, {"noop": 400})
    peer = row("Peer", {"noop": 200, "idle": 0}, {}, {"noop": 100})

    text = markdown(results(pgbroker=ours, graphile=peer))

    assert "- No-op jobs/s: 2.25x (0.50 to 4.00)" in text
    assert "- Idle" not in text


def test_failed_and_skipped_rows_are_explained_beside_the_other_results():
    text = markdown(
        results(
            pgbroker=row("Ours", {"noop": 100}, errors=["orm: Timed out."]),
            graphile=row("Node", {}, skipped="Install node to include it."),
            pgqueuer=row("Peer", {"orm": 200}),
        )
    )

    assert "| Ours | 100 | failed |\n| Node | skipped | skipped |\n| Peer | n/a | 200 |" in text
    assert "Ours failed in orm: Timed out." in text
    assert "Node was skipped. Install node to include it." in text


def test_the_open_transaction_trial_counts_only_jobs_that_finish_in_its_last_quarter():
    start = 1_000_000
    finished_and_waits = [(6_999_999, 1), (7_000_000, 10), (8_000_000, 20), (8_999_999, 90), (9_000_000, 500)]
    jobs = [(finished - 1000 - wait * 1000, finished - 1000, finished) for finished, wait in finished_and_waits]

    assert summarize_last_quarter(jobs, start, seconds=8) == {"open": 1.5, "open_wait": 20}


def test_a_system_that_stalls_in_the_open_transaction_trial_has_no_wait():
    ours = row("Ours", {"open": 800, "open_wait": 7}, {})
    peer = row("Peer", summarize_last_quarter([], start=0, seconds=8), {})

    assert "| Ours | 800 | 7.00 |\n| Peer | 0.00 | n/a |" in markdown(results(pgbroker=ours, graphile=peer))


def test_chart_has_proportional_bars_with_the_best_first():
    ours = row("A & B", {"noop": 100, "pickup": 2, "idle": 0})
    peer = row("Peer", {"noop": 200, "pickup": 4})

    noop, pickup, _ = ElementTree.fromstring(svg(results(pgbroker=ours, pgqueuer=peer))).findall("{*}g")

    assert [text.text for text in noop.findall("{*}text")[1:]] == ["Peer", "200", "A & B", "100"]
    shorter, longer = (int(bar.get("width")) for bar in pickup.findall("{*}rect"))
    assert longer == 2 * shorter
