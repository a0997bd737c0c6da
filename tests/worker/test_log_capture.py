"""A job's log has the records of ``ctx.logger``, and those that reach the project's ``JobLogHandler``."""

import logging
import logging.config
from contextlib import contextmanager, nullcontext
from copy import copy
from itertools import count

import pytest

from django_pgbroker import JobLogHandler
from django_pgbroker.worker.handlers.context import JobLogger
from django_pgbroker.worker.handlers.job_log import job_log
from django_pgbroker.worker.handlers.log_capture import LogTarget, log_target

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


def test_other_loggers_are_not_saved_or_changed_without_the_handler(logger):
    with job(output := Output()) as (_, saved):
        logger.warning("key=hunter2")
        assert (logging.root.handlers, logger.handlers, logger.filters) == ([output], [], [])

    assert (saved, output.lines) == ([], ["key=hunter2"])


def test_the_handler_saves_each_record_once_at_the_levels_of_the_project(logger):
    verbose = logger.getChild("verbose")
    verbose.setLevel(logging.DEBUG)

    with job(JobLogHandler(), Output()) as (ctx_logger, saved):
        for each in (logger, verbose, ctx_logger):
            each.debug("debug")
            each.info("info")
            each.warning("warning")
        log_target.set(None)
        logger.warning("outside")

    assert saved == ["warning", "debug", "info", "warning", "info", "warning"]


class MaskingFormatter(logging.Formatter):
    def format(self, record):
        return super().format(record).replace("hunter2", "***")


@pytest.mark.parametrize(
    ("options", "shown"),
    [
        ({"filters": [mask]}, ["*** sent"]),
        ({"filters": [mask_a_copy]}, ["*** sent"]),
        ({"filters": [drop]}, []),
        ({"formatter": MaskingFormatter()}, ["*** sent"]),
    ],
)
@pytest.mark.parametrize("method", ["ctx.info", "ctx.warning", "other.warning"])
def test_the_filters_and_formatter_of_the_handler_apply(logger, *, options, shown, method):
    handler = logging.config.DictConfigurator({}).configure_handler({"class": "django_pgbroker.JobLogHandler"})
    vars(handler).update(options)

    with job(handler, Output()) as (ctx_logger, saved):
        owner, level = method.split(".")
        log = getattr(ctx_logger if owner == "ctx" else logger, level)
        log("%s sent", "hunter2")
        log("done")

    assert saved == [*shown, "done"]


def test_a_filter_sees_each_record_once():
    (handler := JobLogHandler()).addFilter(EverySecond())

    with job(handler, Output()) as (ctx_logger, saved):
        for number in "1234":
            ctx_logger.warning(number)

    assert saved == ["1", "3"]


def test_a_record_of_ctx_logger_is_not_saved_if_a_filter_fails_on_it():
    (handler := JobLogHandler()).addFilter(lambda record: record.request)

    with job(handler) as (ctx_logger, saved):
        ctx_logger.info("hunter2")

    assert saved == []


@pytest.mark.parametrize("handlers", [[], [JobLogHandler()]])
def test_python_still_prints_the_warnings_that_have_no_other_handler(logger, capsys, handlers):
    logger.setLevel(logging.INFO)

    with job(*handlers) as (ctx_logger, _):
        for each in (logger, ctx_logger):
            each.info("info")
            each.warning(each.name)
    with job(*handlers, Output(level=logging.ERROR)):
        logger.warning("handled")

    assert capsys.readouterr().err.split() == [logger.name, ctx_logger.name]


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

    key, keyword, outline, *others, _ = saved
    assert ("created" in key, "count" in keyword, len(outline) < 200) == (True, True, True)
    assert others == ["talkative", "3"]


def test_a_filter_sees_the_caller_of_ctx_logger():
    callers = []

    (handler := JobLogHandler()).addFilter(lambda record: callers.append(record.funcName) or True)

    with job(handler, Output()) as (ctx_logger, _):
        ctx_logger.info("info")
        ctx_logger.warning("warning")

    assert callers == ["test_a_filter_sees_the_caller_of_ctx_logger"] * 2


@pytest.mark.parametrize("verbosity", [nullcontext, job_log.enabled], ids=["default", "verbose"])
def test_a_job_can_call_basic_config(logger, verbosity):
    with job(), verbosity():
        logger.warning("before")
        logging.basicConfig(handlers=[output := Output(mask)], level=logging.INFO)
        logger.info("hunter2")

    assert output.lines == ["***"]


def test_the_root_handler_masks_ctx_logger_even_if_its_records_do_not_propagate(monkeypatch):
    monkeypatch.setattr(logging.getLogger("django_pgbroker"), "propagate", False)
    (handler := JobLogHandler()).addFilter(mask)
    with job(handler) as (ctx_logger, saved):
        ctx_logger.warning("hunter2")
    assert saved == ["***"]
