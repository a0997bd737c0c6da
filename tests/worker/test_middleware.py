"""Test job middleware: order, errors, async support, invalid configuration and the built-in classes."""

import asyncio
import logging
from zoneinfo import ZoneInfo

import pytest
from django.core.checks import run_checks
from django.utils import timezone, translation

from django_pgbroker import current_job
from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.states import JobState
from django_pgbroker.middleware import ContextLogFilter
from django_pgbroker.models import DeadLetter, Execution, JobPayload, Worker
from django_pgbroker.operations.queries.job_logs import read_records
from django_pgbroker.registry import JobType
from django_pgbroker.worker.handlers.middleware import load_chain
from tests.messages import mentioning
from tests.worker import middleware
from tests.worker.claims import make_claim
from tests.worker.links import make_fake_context
from tests.worker.middleware import BUILT, SEEN
from tests.worker.workers import QUICK


@pytest.fixture(autouse=True)
def _clear_records():
    SEEN.clear()
    BUILT.clear()


@pytest.fixture
def use(settings):
    """Return a function that sets MIDDLEWARE. Names without a dot refer to ``tests.worker.middleware``."""

    def use(*names):
        paths = [name if "." in name else f"{middleware.__name__}.{name}" for name in names]
        settings.PGBROKER = {**QUICK, "MIDDLEWARE": paths}

    return use


BUILT_IN = "django_pgbroker.middleware."


def test_first_middleware_is_outermost_and_is_built_once(declare, run_until_empty, use):
    use("outer", "Inner")

    @declare()
    def add(a: int, b: int) -> int:
        SEEN.append("handler")
        return a + b

    handles = [add.enqueue(1, 2), add.enqueue(1, 2)]
    run_until_empty(concurrency=1, types=("tests.*",))

    assert [handle.result() for handle in handles] == [3, 3]
    assert SEEN[:5] == ["outer before tests.add", "inner before", "handler", "inner after", "outer after"]
    assert SEEN[5:] == SEEN[:5]
    assert BUILT == ["outer"]


def test_middleware_can_swallow_or_raise_exceptions(declare, run_until_empty, use):
    @declare(max_attempts=1)
    def fail():
        raise ValueError("wrong")

    use("swallow")
    swallowed = fail.enqueue()
    run_until_empty(types=("tests.*",))
    use("refuse")
    refused = fail.enqueue()
    run_until_empty(types=("tests.*",))

    assert swallowed.result() == "swallowed wrong"
    assert refused.status() is JobState.DEAD
    assert DeadLetter.objects.get(pk=refused.id).error_class == "builtins.PermissionError"


def test_handler_exception_propagates_through_middleware(declare, run_until_empty, use):
    use("outer", "both")

    @declare(max_attempts=1)
    def fail():
        raise KeyError("gone")

    handle = fail.enqueue()
    run_until_empty(types=("tests.*",))

    assert DeadLetter.objects.get(pk=handle.id).error_class == "builtins.KeyError"
    assert SEEN[-1] == "outer after"


def test_async_handlers_run_within_async_middleware(declare, run_until_empty, use):
    use("both")

    @declare()
    async def greet(ctx, name: str) -> str:
        return f"{name} {ctx.attempt}"

    @declare()
    def plain() -> str:
        return "plain"

    handles = [greet.enqueue(name="you"), plain.enqueue()]
    run_until_empty(types=("tests.*",))

    assert [handle.result() for handle in handles] == ["you 1", "plain"]
    assert sorted(SEEN) == ["async before", "sync before"]


def test_middleware_not_used_is_skipped(declare, run_until_empty, use):
    use("unused", "outer")

    @declare()
    def noop():
        """Do nothing."""

    noop.enqueue()
    run_until_empty(types=("tests.*",))
    assert SEEN == ["outer before tests.noop", "outer after"]


@pytest.mark.parametrize(
    ("names", "message"),
    [
        (["outer", "absent"], mentioning("middleware.absent")),
        (["SEEN"], mentioning("middleware.SEEN", "[]")),
        (["broken"], mentioning("middleware.broken", "RuntimeError", "no server to report to")),
        (["returns_nothing"], mentioning("middleware.returns_nothing", None)),
    ],
)
def test_invalid_middleware_fails_startup_before_worker_registers(declare, start, use, names, message):
    @declare()
    def noop():
        """Do nothing."""

    use(*names)
    worker = start("default", types=("tests.noop",))
    with pytest.raises(ConfigurationError, match=message) as caught:
        worker.join()
    worker.error = None
    assert not Worker.objects.exists()

    assert [(found.id, found.msg) for found in run_checks() if found.id.startswith("django_pgbroker")] == [
        ("django_pgbroker.E003", str(caught.value))
    ]


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("outer", mentioning("middleware.outer", "async", "tests.fetch")),
        ("forgetful", mentioning("middleware.forgetful", "async")),
    ],
)
def test_sync_only_middleware_fails_startup_only_with_async_job_types(declare, start, use, name, message):
    @declare()
    async def fetch():
        """Do nothing."""

    @declare()
    def noop():
        """Do nothing."""

    use(name)
    worker = start("default", types=("tests.fetch", "tests.noop"))
    with pytest.raises(ConfigurationError, match=message):
        worker.join()
    worker.error = None
    assert start(types=("tests.noop",), until_empty=True).join() == 0


def test_system_check_warns_about_sync_only_middleware_with_async_job(declare, use):
    @declare()
    async def fetch():
        """Do nothing."""

    use("outer")
    assert "django_pgbroker.W003" in {found.id for found in run_checks()}


def test_captured_headers_are_stored_and_passed_to_handler(declare, run_until_empty, use):
    @declare()
    def show(ctx):
        return ctx.headers

    bare = show.enqueue()
    use("Tracing")
    traced = show.enqueue()
    later = show.using(delay=0.01).enqueue()

    assert JobPayload.objects.get(pk=bare.id).headers is None
    use()
    run_until_empty(types=("tests.*",))
    assert [handle.result() for handle in (bare, traced, later)] == [{}, {"trace": "t-1"}, {"trace": "t-1"}]


# Built-in middleware


def test_locale_middleware_restores_language_and_time_zone(declare, run_until_empty, use, settings):
    use(BUILT_IN + "LocaleMiddleware")

    @declare()
    def locale():
        return [translation.get_language(), timezone.get_current_timezone_name()]

    @declare()
    async def locale_async():
        return [translation.get_language(), timezone.get_current_timezone_name()]

    usual = locale.enqueue()
    with translation.override("de"), timezone.override(ZoneInfo("Asia/Tokyo")):
        far = [locale.enqueue(), locale_async.enqueue()]
    with timezone.override(timezone.get_fixed_timezone(330)):
        fixed = locale.enqueue()
    after = locale.enqueue()
    assert JobPayload.objects.get(pk=usual.id).headers is None
    run_until_empty(concurrency=1, types=("tests.*",))

    defaults = [settings.LANGUAGE_CODE, settings.TIME_ZONE]
    assert [handle.result() for handle in far] == [["de", "Asia/Tokyo"]] * 2
    assert fixed.result() == [settings.LANGUAGE_CODE, "+0530"]
    assert (usual.result(), after.result()) == (defaults, defaults)


def test_logging_middleware_logs_start_and_finish_with_job_id(declare, run_until_empty, use, caplog):
    use(BUILT_IN + "LoggingMiddleware")

    @declare(max_attempts=1)
    def fail():
        raise ValueError("wrong")

    handle = fail.enqueue()
    with caplog.at_level(logging.INFO, "django_pgbroker"):
        run_until_empty(types=("tests.*",))

    begun, ended = [record for record in caplog.records if record.name == "django_pgbroker.jobs.tests.fail"]
    assert (begun.event, ended.event) == ("handler.started", "handler.finished")
    assert begun.fields["job"] == ended.fields["job"] == handle.id
    assert "ValueError" in ended.getMessage()
    assert ended.fields["seconds"] >= 0


def test_logging_middleware_creates_no_records_unless_info_is_enabled(declare, run_until_empty, use, caplog):
    use(BUILT_IN + "LoggingMiddleware")

    @declare(max_attempts=1)
    def fail(ctx):
        ctx.logger.info("from the handler")
        raise ValueError("wrong")

    handle = fail.enqueue()
    with caplog.at_level(logging.WARNING):
        run_until_empty(types=("tests.*",))

    assert [each.message for each in read_records(handle.id, "default")] == ["from the handler"]


def test_context_logger_and_log_filter_add_job_fields(declare, run_until_empty, caplog):
    caplog.handler.addFilter(ContextLogFilter())

    @declare()
    def work(ctx):
        ctx.logger.warning("half done", extra={"fields": {"rows": 5}, "colour": "red"})
        logging.getLogger("shop").warning("from below")
        assert current_job().logger is ctx.logger

    handle = work.using(correlation_id="c-7").enqueue()
    run_until_empty(types=("tests.*",))
    logging.getLogger("shop").warning("outside")

    records = {record.getMessage(): record for record in caplog.records}
    ids = {"job": handle.id, "job_type": "tests.work", "attempt": 1, "tenant": "default", "correlation_id": "c-7"}
    ids |= {"queue": "default", "worker": Execution.objects.get().worker_id}
    assert records["half done"].name == "django_pgbroker.jobs.tests.work"
    assert records["half done"].fields == {**ids, "rows": 5}
    assert records["half done"].colour == "red"
    below = records["from below"]
    assert below.fields == ids
    assert (below.job_id, below.job_type, below.attempt) == (handle.id, "tests.work", 1)
    assert (below.tenant, below.correlation_id) == ("default", "c-7")
    assert records["outside"].job_id == "-"
    caplog.handler.filters.clear()


def test_middleware_chain_is_awaited_on_event_loop(use):
    use("both", BUILT_IN + "LocaleMiddleware", BUILT_IN + "LoggingMiddleware")

    async def fetch(ctx, number: int):
        return [number, ctx.id, translation.get_language()]

    claim = make_claim(number=8, headers='{"language": "fr"}')
    ctx = make_fake_context(claim)
    value = asyncio.run(load_chain().arun(JobType("tests.fetch", fetch), ctx, {"number": 3}))

    assert value == [3, 8, "fr"]
    assert SEEN == ["async before"]
