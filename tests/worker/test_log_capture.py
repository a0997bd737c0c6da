"""Job logs follow the project's logging configuration, and don't change what it prints."""

import logging
import logging.handlers
import queue
import threading
from contextlib import contextmanager, nullcontext
from copy import copy
from itertools import count

import pytest
from django.core.cache import cache
from django.utils.log import CallbackFilter, RequireDebugTrue

from django_pgbroker.worker.handlers.context import JobLogger
from django_pgbroker.worker.handlers.job_log import job_log
from django_pgbroker.worker.handlers.log_capture import JobLogHandler, LogTarget, log_target

names = (f"shop.module{number}" for number in count())


class Output(logging.Handler):
    def __init__(self, *filters, level=logging.NOTSET):
        super().__init__(level)
        self.filters = list(filters)
        self.lines = []

    def emit(self, record):
        self.lines.append(record.getMessage())


@pytest.fixture
def logger():
    return logging.getLogger(next(names))


@contextmanager
def job(*handlers, level=logging.WARNING):
    """Yield ``ctx.logger`` and the saved lines of a job in a project whose root logger has only these handlers."""
    root, saved = logging.root, []
    before, root.handlers = (root.handlers, root.level), list(handlers)
    root.setLevel(level)
    JobLogHandler.attach()
    target = LogTarget(lambda _claim, line: saved.append(line.message), None)
    token = log_target.set(target)
    try:
        yield JobLogger("shop.charge", {}, target=target), saved
    finally:
        log_target.reset(token)
        root.handlers = before[0]
        root.setLevel(before[1])


def mask(record):
    record.msg, record.args = record.getMessage().replace("hunter2", "***"), ()
    return True


def mask_a_copy(record):
    mask(changed := copy(record))
    return changed


def drop(record):
    return "hunter2" not in record.getMessage()


class EverySecond(logging.Filter):
    count = 0

    def filter(self, record):
        self.count += 1
        return self.count % 2 == 1


@pytest.mark.parametrize("level", [logging.WARNING, logging.CRITICAL])
def test_ctx_logger_is_saved_from_info_without_reaching_the_handlers(level):
    with job(output := Output(), level=level) as (ctx_logger, saved):
        ctx_logger.debug("debug")
        ctx_logger.info("info")
        ctx_logger.critical("critical")

    assert (saved, output.lines) == (["info", "critical"], ["critical"])


def test_other_loggers_are_saved_at_the_levels_of_the_project(logger):
    verbose, apart = logger.getChild("verbose"), logger.getChild("apart")
    verbose.setLevel(logging.DEBUG)
    apart.propagate = False

    with job() as (_, saved):
        assert not logger.isEnabledFor(logging.INFO)
        for each in (logger, verbose, apart):
            each.debug("debug")
            each.info("info")
            each.warning("warning")
        apart.propagate = True
        apart.warning("once")

    assert saved == ["warning", "debug", "info", "warning", "warning", "once"]


def test_a_bridge_that_calls_handle_loses_no_line(logger):
    with job(output := Output()) as (_, saved):
        logger.handle(logger.makeRecord(logger.name, logging.INFO, "", 0, "bridged", (), None))

    assert saved == output.lines == ["bridged"]


def test_python_still_prints_the_warnings_that_have_no_handler(logger, capsys):
    silent, apart = logger.getChild("silent"), logger.getChild("apart")
    silent.addHandler(logging.NullHandler())
    apart.propagate = False
    logger.setLevel(logging.INFO)

    with job() as (ctx_logger, _):
        for each in (logger, silent, apart, ctx_logger):
            each.info("info")
            each.warning(each.name)
        log_target.set(None)
        logger.warning("outside")
    with job(Output(level=logging.ERROR)):
        logger.warning("handled")

    assert capsys.readouterr().err.split() == [logger.name, apart.name, ctx_logger.name, "outside"]


@pytest.mark.parametrize(("hide", "shown"), [(mask, ["*** sent"]), (mask_a_copy, ["*** sent"]), (drop, [])])
@pytest.mark.parametrize("place", ["handler", "handler for errors", "behind a queue", "logger"])
@pytest.mark.parametrize("method", ["ctx.info", "ctx.warning", "other.info", "other.warning"])
def test_the_filters_of_the_project_apply(logger, monkeypatch, *, hide, shown, place, method):
    handler = Output(hide, level=logging.ERROR if place == "handler for errors" else logging.NOTSET)
    if place == "behind a queue":
        listener = logging.handlers.QueueListener(queue.Queue(), handler)
        handler = logging.handlers.QueueHandler(listener.queue)
        handler.listener = listener
    logger.setLevel(logging.INFO)

    with job(*[] if place == "logger" else [handler]) as (ctx_logger, saved):
        owner, level = method.split(".")
        if place == "logger":
            monkeypatch.setattr(ctx_logger.logger if owner == "ctx" else logger, "filters", [hide])
        log = getattr(ctx_logger if owner == "ctx" else logger, level)
        log("%s sent", "hunter2")
        log("done")

    assert saved == [*shown, "done"]


def test_a_mask_applies_although_another_handler_has_none(logger):
    with job(Output(mask_a_copy), Output(), Output(lambda _: True)) as (ctx_logger, saved):
        logger.warning("hunter2")
        ctx_logger.info("hunter2")

    assert saved == ["***", "***"]


def test_a_record_is_not_saved_if_a_filter_fails_on_it():
    with job(Output(lambda record: record.request)) as (ctx_logger, saved):
        ctx_logger.info("hunter2")

    [line] = saved
    assert ("hunter2" in line, "AttributeError" in line) == (False, True)


def test_a_filter_that_rejects_everything_does_not_silence_ctx_logger(logger):
    with job(Output(RequireDebugTrue())) as (ctx_logger, saved):
        logger.warning("other")
        ctx_logger.info("info")
        ctx_logger.warning("warning")

    assert saved == ["info", "warning"]


def test_a_filter_with_state_counts_only_the_records_of_its_handler(logger):
    seen_by_mail = []

    with job(output := Output(EverySecond()), Output(seen_by_mail.append, level=logging.ERROR)) as (ctx_logger, saved):
        for number in "1234":
            logger.warning(number)
            ctx_logger.info("info")

    assert (output.lines, seen_by_mail) == (["1", "3"], [])
    assert saved == ["1", "info", "info", "3", "info", "info"]


def test_the_next_job_is_captured_after_logging_is_configured_again(logger):
    with job() as (_, saved):
        logging.basicConfig(handlers=[output := Output(mask)], force=True)
        JobLogHandler.attach()
        logger.warning("hunter2")

    assert saved == output.lines == ["***"]


def test_a_call_that_the_levels_turn_off_cannot_fail_a_job():
    shared = []
    for _ in range(20):
        shared = [shared, shared]

    class Talkative:
        def __str__(self):
            ctx_logger.info("formatting %s", self)
            return "talkative"

    with job(Output()) as (ctx_logger, saved):
        ctx_logger.info("a reserved key", extra={"created": 3})
        ctx_logger.info("an unknown keyword", count=3)
        ctx_logger.info("%s", shared)
        ctx_logger.info("%s", Talkative())
        ctx_logger.info("%(count)d", {"count": 3})
        with pytest.raises(KeyError):
            ctx_logger.warning("as without the capture", extra={"created": 3})

    key, keyword, outline, *others = saved
    assert ("created" in key, "count" in keyword, len(outline) < 200) == (True, True, True)
    assert others == ["talkative", "3"]


def test_a_filter_sees_the_caller_of_ctx_logger():
    callers = []

    with job(Output(lambda record: callers.append(record.funcName) or True)) as (ctx_logger, _):
        ctx_logger.info("info")
        ctx_logger.warning("warning")

    assert callers == ["test_a_filter_sees_the_caller_of_ctx_logger"] * 2


@pytest.mark.parametrize("verbosity", [nullcontext, job_log.enabled], ids=["default", "verbose"])
def test_a_job_can_call_basic_config(logger, verbosity):
    with job() as (_, saved), verbosity():
        logger.warning("before")
        logging.basicConfig(handlers=[output := Output(mask)], level=logging.INFO)
        logger.info("hunter2")

    assert (output.lines, saved) == (["***"], ["before", "***"])


@pytest.mark.parametrize("propagate", [True, False])
def test_each_job_can_add_a_handler_to_a_new_logger_unless_it_has_one(propagate):
    output = Output()
    with job() as (_, saved):
        logger = logging.getLogger(next(names))
        logger.propagate = propagate
        for message in ("first", "second"):
            if not logger.hasHandlers():
                logger.addHandler(output)
            logger.warning(message)
            logger.removeHandler(output)
            JobLogHandler.attach()

    assert output.lines == saved == ["first", "second"]


def test_a_record_with_handlers_on_several_loggers_is_saved_once(logger):
    logger.addHandler(Output())
    with job() as (_, saved):
        logger.warning("first")
        logging.root.addHandler(Output(mask))
        logger.warning("hunter2")

    assert saved == ["first", "***"]


SEEN = set()


class InInstance(logging.Filter):
    def __init__(self):
        self.lock, self.seen = threading.Lock(), {}

    def filter(self, record):
        with self.lock:
            return self.count(record.getMessage()) == 1

    def count(self, message):
        times = self.seen.setdefault(message, [])
        times.append(1)
        return len(times)


class InBaseClassWithMask(InInstance):
    def filter(self, record):
        return mask(record) and super().filter(record)


class InClass(logging.Filter):
    last = None

    def filter(self, record):
        last, type(self).last = self.last, record.getMessage()
        return last != self.last


def in_global(record):
    is_new = record.getMessage() not in SEEN
    SEEN.add(record.getMessage())
    return is_new


def in_closure():
    seen = {}

    def is_new(record):
        seen[record.msg] = seen.get(record.msg, 0) + 1
        return seen[record.msg] == 1

    return is_new


def in_cache(record):
    record.is_new = cache.add(record.getMessage(), 1)
    return record.is_new


@pytest.mark.parametrize(
    "make_filter",
    [InInstance, InBaseClassWithMask, InClass, in_closure, lambda: in_global, lambda: CallbackFilter(in_cache)],
)
@pytest.mark.parametrize("place", ["handler", "behind a queue", "logger"])
def test_a_filter_that_drops_repeats_lets_the_first_through(monkeypatch, make_filter, place):
    messages, filters = [next(names) for _ in range(20)], [make_filter(), mask]
    output, queued = Output(*[] if place == "logger" else filters), logging.handlers.QueueHandler(queue.Queue())
    queued.listener = logging.handlers.QueueListener(queued.queue, output)

    with job(queued if place == "behind a queue" else output) as (ctx_logger, saved):
        if place == "logger":
            monkeypatch.setattr(ctx_logger.logger, "filters", filters)
        ctx_logger.info("hunter2")
        for message in messages:
            ctx_logger.info(message)
            ctx_logger.error(message)
            ctx_logger.error(message)
    queued.listener.start()
    queued.listener.stop()

    assert output.lines == messages
    assert set(saved) == {"***", *messages}
