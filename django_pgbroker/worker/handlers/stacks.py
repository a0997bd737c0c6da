"""Format the stacks of running handlers from another thread. They show code locations, never variables."""

import asyncio
import re
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from traceback import FrameSummary, StackSummary, walk_stack
from types import FrameType
from typing import Any

from django_pgbroker.runtime.running_job import running_claim

_MAX_FRAMES = 40
_MAX_TASKS = 10

#: The modules that call handlers. Their frames, and those before them, are the same for every job.
_WORKER = Path(__file__).parent.parent
_CALLERS = {
    str(_WORKER / name)
    for name in ("handlers/executor.py", "handlers/middleware.py", "handlers/event_loop.py", "pools/sync_threads.py")
}

_DUMPED_FRAME = re.compile(r'^  File "(.*)", line (\d+) in (.*)$', re.MULTILINE)

type Loops = Mapping[asyncio.AbstractEventLoop, int | None]


def format_stacks(threads: Mapping[int, Sequence[int | None]], loops: Loops | None = None) -> dict[int, str]:
    """Return the stacks of each job's asyncio tasks and threads, by fencing token.

    Args:
        threads: The IDs of the threads that run each job's synchronous code, by fencing token.
        loops: Event loops with the IDs of their threads. Those of the standard library are found without this.
    """
    frames: dict[int | None, FrameType] = {**sys._current_frames()}  # type: ignore[dict-item]
    tasks = defaultdict(list)
    for loop, thread_id in {**dict(_find_loops(frames)), **(loops or {})}.items():
        current = asyncio.current_task(loop)
        for task in asyncio.all_tasks(loop):
            if (claim := task.get_context().get(running_claim)) and claim.lease_token in threads:
                # Only its thread knows where a task is that has not reached an await.
                is_running = task is current and thread_id in frames
                tasks[claim.lease_token].append((task, frames[thread_id] if is_running else None))
    stacks = {}
    for token, thread_ids in threads.items():
        oldest = sorted(tasks[token], key=lambda each: (len(each[0].get_name()), each[0].get_name()))[:_MAX_TASKS]
        parts = [
            _format("Task", _summarize(_walk_thread(frame) if frame else _walk_task(task))) for task, frame in oldest
        ]
        if len(tasks[token]) > _MAX_TASKS:
            parts.append(f"The job has {len(tasks[token]):,} tasks in all.\n")
        parts += [_format("Thread", _summarize(_walk_thread(frames[each]))) for each in thread_ids if each in frames]
        if parts:
            stacks[token] = "\n".join(parts).rstrip()
    return stacks


def format_dump(dump: str) -> str:
    """Convert the output of ``faulthandler`` for one thread. Return an empty string if it has no frames."""
    frames = [
        FrameSummary(file, int(line), name, lookup_line=False) for file, line, name in _DUMPED_FRAME.findall(dump)
    ]
    return _format("Thread", frames[::-1]).rstrip() if frames else ""


def _find_loops(frames: Mapping[int | None, FrameType]) -> Iterator[tuple[asyncio.AbstractEventLoop, int | None]]:
    for thread_id, top in frames.items():
        for frame, _ in walk_stack(top):
            if frame.f_code is asyncio.BaseEventLoop.run_forever.__code__:
                yield frame.f_locals["self"], thread_id


def _walk_thread(top: FrameType) -> list[FrameType]:
    frames = [top]
    while frames[-1].f_back:
        frames.append(frames[-1].f_back)
    return frames[::-1]


def _walk_task(task: asyncio.Task[Any]) -> list[FrameType]:
    frames, awaited = [], task.get_coro()
    while frame := getattr(awaited, "cr_frame", None) or getattr(awaited, "gi_frame", None):
        frames.append(frame)
        awaited = getattr(awaited, "cr_await", None) or getattr(awaited, "gi_yieldfrom", None)
    return frames


def _summarize(frames: Sequence[FrameType]) -> list[FrameSummary]:
    return [
        FrameSummary(each.f_code.co_filename, each.f_lineno, each.f_code.co_name, lookup_line=False) for each in frames
    ]


def _format(title: str, frames: list[FrameSummary]) -> str:
    start = max((index + 1 for index, frame in enumerate(frames) if frame.filename in _CALLERS), default=0)
    frames = frames[start:] or frames[-1:]
    if (omitted := len(frames) - _MAX_FRAMES) > 0:
        half = _MAX_FRAMES // 2
        lines = [*_list_lines(frames[:half]), f"  [{omitted:,} more frames]\n", *_list_lines(frames[-half:])]
    else:
        lines = _list_lines(frames)
    return "".join([f"{title} (most recent call last):\n", *lines])


def _list_lines(frames: list[FrameSummary]) -> list[str]:
    return StackSummary.from_list(frames).format()
