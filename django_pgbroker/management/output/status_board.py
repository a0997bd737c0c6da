"""The live terminal dashboard of ``pgbroker_status --watch``. It requires the rich package."""

import signal
import time
from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC
from typing import NamedTuple

from django.db import Error, connections
from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.table import Table
from rich.text import Text

from django_pgbroker.domain.formatting import describe_age, describe_seconds
from django_pgbroker.domain.text import make_printable
from django_pgbroker.domain.worker_status import WorkerStatus, describe_queues
from django_pgbroker.operations.problems.descriptions import describe_no_workers
from django_pgbroker.operations.queries.overview import QueueOverview, WorkerOverview, describe_count
from django_pgbroker.operations.queries.status import Board, Rate, read_board

_EIGHTHS = " ▏▎▍▌▋▊▉█"
_LEVELS = "▁▂▃▄▅▆▇█"
_PLAIN_LEVELS = "_.:-=+*#"
#: The number of refreshes that are kept for the sparklines.
_HISTORY_LENGTH = 60
_BAR_WIDTH = 8
_SPARKLINE_WIDTH = 10
#: The lines besides the rows: the title, three headers, two blank lines, two captions and a notice.
_FRAME_LINES = 9
#: These colours come from the terminal's palette, so they suit its theme. Each is also accompanied by a word.
_LIVENESS_STYLES = {WorkerStatus.ALIVE: "green", WorkerStatus.DRAINING: "magenta", WorkerStatus.LOST: "bold red"}


def draw_bar(value: float, maximum: float, width: int, *, is_plain: bool) -> str:
    """Draw a bar that is ``width`` characters long at ``maximum``. Any positive value is visible."""
    if value <= 0 or maximum <= 0:
        return ""
    eighths = max(1, round(min(value / maximum, 1.0) * width * 8))
    if is_plain:
        return "#" * max(1, eighths // 8)
    full, rest = divmod(eighths, 8)
    return _EIGHTHS[8] * full + (_EIGHTHS[rest] if rest else "")


def draw_sparkline(values: Sequence[int | None], width: int, *, is_plain: bool) -> str:
    """Draw the last ``width`` values, scaled from zero to the largest. ``None`` leaves a gap."""
    levels = _PLAIN_LEVELS if is_plain else _LEVELS
    shown = list(values)[-width:]
    maximum = max((value for value in shown if value), default=0)
    top = len(levels) - 1
    return "".join(
        " " if value is None else levels[0 if not maximum else -(-value * top // maximum)] for value in shown
    )


class Outage(NamedTuple):
    """A period in which the database is unreachable."""

    since: float
    error: str


class StatusBoard:
    """Redraws the dashboard every ``seconds`` until Ctrl-C or SIGTERM."""

    def __init__(self, database: str, seconds: float, console: Console) -> None:
        self._database = database
        self._seconds = seconds
        self._console = console
        self._depths: dict[str, deque[int | None]] = defaultdict(lambda: deque(maxlen=_HISTORY_LENGTH))
        self._outage: Outage | None = None

    def run(self) -> None:
        """Run the dashboard. The first query runs before taking over the screen, so its errors print normally."""
        board = self._read()
        live = Live(self.draw(board), console=self._console, screen=True, auto_refresh=False)
        with _exiting_on_signals():
            try:
                live.start()
                while True:
                    live.update(self.draw(board), refresh=True)
                    time.sleep(self._seconds)
                    board = self._read_again(board)
            finally:
                # With `with live`, a signal during startup would not restore the terminal.
                live.stop()

    def _read(self) -> Board:
        board = read_board(self._database)
        for queue in board.status.queues:
            self._depths[queue.name].append(queue.pending)
        return board

    def _read_again(self, last: Board) -> Board:
        """Return the new data, or the previous data while the database is unreachable."""
        try:
            board = self._read()
        except Error as error:
            connections[self._database].close()
            since = self._outage.since if self._outage else time.monotonic()
            self._outage = Outage(since, make_printable(str(error).strip().partition("\n")[0]))
            return last
        self._outage = None
        return board

    def draw(self, board: Board) -> RenderableType:
        """Return the whole dashboard, sized to fit the terminal."""
        queues, workers, dead = board.status.queues, board.status.workers, board.dead_letters
        problems = board.status.problems[: max(self._console.height - _FRAME_LINES - 3, 0) // 3]
        lines = max(self._console.height - _FRAME_LINES - len(problems), 3)
        queue_lines, worker_lines, dead_lines = share_lines(lines, [len(queues), len(workers), len(dead)])
        return Group(
            self._draw_title(board),
            *(Text(make_printable(each.describe()), "red", no_wrap=True, overflow="ellipsis") for each in problems),
            self._draw_queues(board, queue_lines),
            Text(),
            self._draw_workers(board, worker_lines),
            Text(),
            self._draw_dead_letters(board, dead_lines),
            *self._notices(board),
        )

    def _draw_title(self, board: Board) -> RenderableType:
        done, failed = (sum(rates) for rates in zip(*board.rates.values(), strict=True)) if board.rates else (0.0, 0.0)
        grid = Table.grid(expand=True)
        grid.add_column(no_wrap=True, overflow="ellipsis")
        grid.add_column(justify="right", no_wrap=True)
        title = Text.assemble(
            ("pgbroker", "bold"), f" on {make_printable(self._database)}   {done:,.1f} done/s   ",
            (f"{failed:,.1f} failed/s", "red" if failed else ""),
        )  # fmt: skip
        grid.add_row(title, Text(f"{board.read_at.astimezone(UTC):%H:%M:%S} UTC, Ctrl-C to quit", "dim"))
        return grid

    def _draw_queues(self, board: Board, lines: int) -> Table:
        queues = board.status.queues
        maximum = max((queue.pending or 0 for queue in queues), default=0)
        table = _make_table(
            "queue", "pending:", "", "trend", "running:", "later:", "oldest:", "done/s:", wide_columns=(0,)
        )
        for queue in queues[:lines]:
            status = board.status.statuses[queue.name]
            is_paused = queue.is_paused or status.label == "paused_on_workers"
            mark = "paused" if is_paused else "no worker" if status.lacks_worker else ""
            table.add_row(*self._queue_cells(queue, maximum, board.rates.get(queue.name, Rate()), mark))
        _add_caption(table, len(queues) - lines, "No queues yet." if not queues else "")
        return table

    def _queue_cells(self, queue: QueueOverview, maximum: int, rate: Rate, mark: str) -> list[Text]:
        oldest = queue.oldest_pending_seconds
        name = Text(make_printable(queue.name))
        if mark:
            name = Text.assemble((f"{mark} ", "bold magenta"), name)
        later = None if queue.scheduled is None else sum(
            count or 0 for count in (queue.scheduled, queue.parked, queue.blocked)
        )  # fmt: skip
        return [
            name,
            Text(describe_count(queue.pending) + ("*" if queue.is_stale else "")),
            Text(draw_bar(queue.pending or 0, maximum, _BAR_WIDTH, is_plain=self._is_plain), "cyan"),
            Text(draw_sparkline(self._depths[queue.name], _SPARKLINE_WIDTH, is_plain=self._is_plain), "cyan"),
            Text(describe_count(queue.running)),
            Text(describe_count(later)),
            Text("" if oldest is None else describe_seconds(oldest)),
            Text(f"{rate.done:,.1f}"),
        ]

    def _draw_workers(self, board: Board, lines: int) -> Table:
        workers = board.status.workers
        table = _make_table("worker", "status", "running:", "", "heartbeat:", "queues", wide_columns=(0, 5))
        for worker in workers[:lines]:
            table.add_row(*self._worker_cells(worker))
        _add_caption(table, len(workers) - lines, describe_no_workers().describe() if not workers else "")
        return table

    def _worker_cells(self, worker: WorkerOverview) -> list[Text]:
        return [
            Text(make_printable(worker.name)),
            Text(worker.presence.value, _LIVENESS_STYLES.get(worker.presence, "")),
            Text(f"{worker.running}/{worker.concurrency}"),
            Text(draw_bar(worker.running, worker.concurrency, _BAR_WIDTH, is_plain=self._is_plain), "green"),
            Text(describe_age(worker.heartbeat_seconds_ago)),
            Text(make_printable(describe_queues(worker.queues))),
        ]

    def _draw_dead_letters(self, board: Board, lines: int) -> Table:
        table = _make_table("dead letter", "failed:", "type", "error", wide_columns=(2, 3))
        for dead in board.dead_letters[:lines]:
            table.add_row(
                Text(str(dead.job_id)),
                Text(describe_age(dead.failed_seconds_ago)),
                Text(make_printable(dead.job_type)),
                Text(make_printable(dead.error), "red"),
            )
        _add_caption(table, 0, "No dead letters." if not board.dead_letters else "")
        return table

    def _notices(self, board: Board) -> Iterator[RenderableType]:
        if self._outage:
            duration = describe_seconds(time.monotonic() - self._outage.since)
            text = f"Database unreachable for {duration}; data is stale. {self._outage.error}"
            yield Text(text, "bold red", no_wrap=True, overflow="ellipsis")
        elif any(queue.is_stale for queue in board.status.queues):
            text = "Counts marked * are stale. Is a worker or pgbroker_reaper running?"
            yield Text(text, "magenta", no_wrap=True, overflow="ellipsis")

    @property
    def _is_plain(self) -> bool:
        return self._console.options.ascii_only


def share_lines(total: int, wanted: list[int]) -> list[int]:
    """Divide ``total`` lines fairly among sections. Small sections get all they want, and the others share the rest.

    Each section gets at least one line, for its empty message.
    """
    shares = [1] * len(wanted)
    for _ in range(total - len(wanted)):
        unsatisfied = [index for index, want in enumerate(wanted) if shares[index] < want]
        if not unsatisfied:
            break
        shares[min(unsatisfied, key=lambda index: (shares[index], index))] += 1
    return shares


def _make_table(*headers: str, wide_columns: tuple[int, ...]) -> Table:
    """Return a borderless table. A header that ends with a colon marks a right-aligned column of numbers."""
    table = Table(box=None, expand=True, padding=(0, 1, 0, 0), header_style="bold", pad_edge=False)
    for index, header in enumerate(headers):
        is_wide = index in wide_columns
        table.add_column(
            header.rstrip(":"),
            justify="right" if header.endswith(":") else "left",
            no_wrap=True,
            overflow="ellipsis",
            ratio=1 if is_wide else None,
            min_width=_SPARKLINE_WIDTH if header == "trend" else _BAR_WIDTH if not header else None,
        )
    return table


def _add_caption(table: Table, hidden: int, empty: str) -> None:
    caption = empty or (f"and {hidden} more (see pgbroker_status)" if hidden > 0 else "")
    if caption:
        table.caption = Text(caption, "dim")
        table.caption_justify = "left"


@contextmanager
def _exiting_on_signals() -> Iterator[None]:
    """Exit the block on Ctrl-C or SIGTERM, so that the terminal is restored."""
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    except KeyboardInterrupt:
        pass
    finally:
        signal.signal(signal.SIGTERM, before)
