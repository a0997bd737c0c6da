"""A refunded order is not shipped: a step doesn't run again once the handler has handled its failure."""

import asyncio
import contextlib
import inspect
import io
import json
import threading
import urllib.error
from concurrent.futures import ThreadPoolExecutor, wait
from contextvars import copy_context
from decimal import Decimal
from email.message import Message

import pytest
import requests
from asgiref.sync import async_to_sync, sync_to_async
from django.db import connection, transaction

import django_pgbroker as broker
from django_pgbroker import Cancel, Constant, Discard, JobState, Snooze, job
from django_pgbroker.domain.errors import ResultNotStored
from django_pgbroker.domain.failures.stand_ins import make_stand_in
from django_pgbroker.inline.memory import forget_all
from django_pgbroker.models import JobStep
from django_pgbroker.registry import registry
from django_pgbroker.testing import FakeJobContext, freeze_clock, run_jobs
from tests.admin.pages import detail_url
from tests.domain.errors import OpaqueError
from tests.messages import mentions

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("broker_database")]


class ShippingError(Exception):
    def __init__(self, *, code, response=None):
        super().__init__(f"carrier answered {code}")
        self.code, self.response = code, response


class Shop:
    """Records what succeeds. Each name in ``failing`` fails once."""

    def __init__(self):
        self.done, self.failing = [], ["ship"]

    def do(self, name):
        if name in self.failing:
            self.failing.remove(name)
            raise ShippingError(code=503)
        self.done.append(name)

    async def ado(self, name):
        await asyncio.sleep(0)
        self.do(name)

    def step(self, ctx, name):
        ctx.run_step(name, self.do, name)

    async def astep(self, ctx, name):
        await ctx.arun_step(name, self.ado, name)

    def saga(self, ctx):
        self.step(ctx, "charge")
        try:
            self.step(ctx, "ship")
        except ShippingError:
            self.step(ctx, "refund")
            raise

    def saga_with_flag(self, ctx):
        self.step(ctx, "charge")
        with contextlib.suppress(ShippingError):
            return self.step(ctx, "ship")
        self.step(ctx, "refund")
        raise ValueError("not shipped")

    async def async_saga(self, ctx):
        await self.astep(ctx, "charge")
        try:
            await self.astep(ctx, "ship")
        except ShippingError:
            await self.astep(ctx, "refund")
            raise

    async def saga_in_tasks(self, ctx):
        await self.astep(ctx, "charge")
        try:
            await asyncio.create_task(self.astep(ctx, "ship"))
        except ShippingError:
            await asyncio.gather(self.astep(ctx, "refund"))
            raise

    async def saga_with_gathered_errors(self, ctx):
        results = await asyncio.gather(self.astep(ctx, "charge"), self.astep(ctx, "ship"), return_exceptions=True)
        if results[1]:
            await self.astep(ctx, "refund")
            raise results[1]

    async def saga_with_task_group(self, ctx):
        async def ship():
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self.ado("ship"))

        await self.astep(ctx, "charge")
        try:
            await ctx.arun_step("ship", ship)
        except* ShippingError:
            await self.astep(ctx, "refund")
            raise

    async def saga_with_timeout(self, ctx):
        await self.astep(ctx, "charge")
        try:
            async with asyncio.timeout(None) as limit, ctx.step("ship"):
                if ctx.attempt == 1:
                    limit.reschedule(0)
                    await asyncio.Event().wait()
                self.done.append("ship")
        except TimeoutError:
            await self.astep(ctx, "refund")
            raise


@pytest.fixture(autouse=True)
def shop():
    yield Shop()
    registry.forget("test.order")


@pytest.fixture(params=["worker", "run_jobs", "inline"])
def run(request, settings):
    """Return a function that runs a handler as a job with three attempts, and returns its final state."""
    if request.param == "inline":
        settings.PGBROKER = {"INLINE": True}
    run_all = request.getfixturevalue("run_until_empty") if request.param == "worker" else run_quietly

    def run(handler):
        handle = declare_order(handler).enqueue()
        run_all()
        return handle.status()

    yield run
    forget_all()


def declare_order(handler, **options):
    def order(ctx, address=""):
        return handler(ctx)

    async def aorder(ctx, address=""):
        return await handler(ctx)

    is_async = inspect.iscoroutinefunction(handler)
    return job("test.order", max_attempts=3, retry=Constant(0), **options)(aorder if is_async else order)


def run_quietly():
    run_jobs(raise_errors=False)


@pytest.mark.parametrize("failing", [["ship"], ["ship", "refund"]], ids=["refund works", "refund fails once"])
@pytest.mark.parametrize("name", ["saga", "async_saga"])
def test_a_retry_finishes_the_refund_and_does_not_ship(run, shop, name, failing):
    shop.failing = list(failing)
    assert run(getattr(shop, name)) is JobState.DEAD
    assert shop.done == ["charge", "refund"]


@pytest.mark.parametrize(
    "name",
    ["saga_with_flag", "saga_in_tasks", "saga_with_gathered_errors", "saga_with_task_group", "saga_with_timeout"],
)
def test_other_ways_to_write_a_saga(shop, name):
    shop.failing.append("refund")
    handle = declare_order(getattr(shop, name)).enqueue()
    run_quietly()
    assert (handle.status(), shop.done) == (JobState.DEAD, ["charge", "refund"])


def test_a_rollback_of_the_compensation_does_not_forget_the_failure(shop):
    def saga(ctx):
        try:
            shop.step(ctx, "ship")
        except ShippingError:
            with transaction.atomic(), ctx.step("refund"):
                shop.do("refund")
                if ctx.attempt == 1:
                    raise TimeoutError("the refund was sent, but its answer is lost") from None
            raise

    declare_order(saga).enqueue()
    run_quietly()
    assert set(shop.done) == {"refund"}


@pytest.mark.parametrize("moment", ["ship", "refund"])
def test_a_deploy_before_or_during_the_compensation(shop, start, gate, moment):
    do = shop.do

    def wait_and_do(name):
        if name == moment:
            gate.wait()
        do(name)

    def saga(ctx):
        try:
            shop.step(ctx, "ship")
        except ShippingError:
            shop.step(ctx, "refund")
            shop.step(ctx, "apologize")

    shop.do = wait_and_do
    declare_order(saga).enqueue()
    worker = start()
    gate.wait_until_arrived()
    worker.worker.stopping.request_drain()
    gate.open()
    worker.join()
    start(until_empty=True).join()
    assert shop.done == (["ship"] if moment == "ship" else ["refund", "apologize"])


def test_a_fallback_is_kept_and_later_steps_are_retried(run, shop):
    def deliver(ctx):
        try:
            shop.step(ctx, "primary")
        except ShippingError:
            shop.step(ctx, "fallback")
        shop.step(ctx, "notify")

    shop.failing = ["primary", "notify"]
    assert run(deliver) is JobState.COMPLETED
    assert shop.done == ["fallback", "notify"]


def test_a_step_is_retried_in_a_loop_with_other_steps_between(run, shop):
    def deliver(ctx):
        for number in range(3):
            try:
                shop.step(ctx, "ship")
                break
            except ShippingError:
                shop.step(ctx, f"log in {number}")
        shop.step(ctx, "notify")

    shop.failing = ["ship", "notify"]
    assert run(deliver) is JobState.COMPLETED
    assert shop.done == ["log in 0", "ship", "notify"]


def test_nested_steps_that_are_retried_in_a_loop_run_again_in_the_next_attempt(shop):
    def deliver(ctx):
        for _ in range(2):
            with contextlib.suppress(ShippingError):
                return ctx.run_step("order", shop.step, ctx, "ship")
        raise ValueError("not shipped")

    shop.failing = ["ship", "ship"]
    declare_order(deliver).enqueue()
    run_quietly()
    assert shop.done == ["ship"]


def test_a_parallel_task_does_not_make_a_failure_final(run, shop):
    async def deliver(ctx):
        failed = asyncio.Event()

        async def ship():
            try:
                await shop.astep(ctx, "ship")
            finally:
                failed.set()

        async def notify():
            await failed.wait()
            await shop.astep(ctx, "notify")

        if error := (await asyncio.gather(ship(), notify(), return_exceptions=True))[0]:
            raise error

    assert run(deliver) is JobState.COMPLETED
    assert shop.done == ["notify", "ship"]


def test_other_threads_do_not_make_a_failure_final(run_until_empty, shop):
    def deliver(ctx):
        def step(name):
            try:
                shop.step(ctx, name)
            finally:
                connection.close()

        propagating = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            shipping = pool.submit(step, "ship")
            pool.submit(propagating.wait)
            pool.submit(step, "notify")
            try:
                shipping.result()
            finally:
                propagating.set()

    handle = declare_order(deliver).enqueue()
    run_until_empty()
    assert (handle.status(), shop.done) == (JobState.COMPLETED, ["notify", "ship"])


def test_the_new_tasks_of_a_parallel_branch_do_not_make_a_failure_final(run, shop):
    async def deliver(ctx):
        async def ship():
            await asyncio.gather(shop.astep(ctx, "ship"))

        async def notify():
            await asyncio.wait([shipping])
            await asyncio.gather(shop.astep(ctx, "notify"))

        shipping = asyncio.create_task(ship())
        await asyncio.create_task(notify())
        await shipping

    assert run(deliver) is JobState.COMPLETED
    assert shop.done == ["notify", "ship"]


def test_a_task_refunds_in_new_tasks(shop):
    async def order(ctx):
        try:
            await asyncio.gather(shop.astep(ctx, "ship"))
        except ShippingError:
            await asyncio.gather(shop.astep(ctx, "refund"))
            raise

    async def orders(ctx):
        await asyncio.create_task(order(ctx))

    shop.failing.append("refund")
    declare_order(orders).enqueue()
    run_quietly()
    assert shop.done == ["refund"]


@pytest.mark.parametrize("refund_in", ["the task", "a new task", "a thread"])
def test_a_task_refunds_while_other_orders_run(run, shop, refund_in):
    async def order(ctx, finished):
        try:
            [error] = await asyncio.gather(shop.astep(ctx, "ship"), return_exceptions=True)
            if error:
                in_thread = refund_in == "a thread"
                refund = sync_to_async(shop.step)(ctx, "refund") if in_thread else shop.astep(ctx, "refund")
                await (asyncio.create_task(refund) if refund_in == "a new task" else refund)
                raise error
        finally:
            finished.set()

    async def orders(ctx):
        finished = asyncio.Event()
        await asyncio.gather(order(ctx, finished), finished.wait())

    assert (run(orders), shop.done) == (JobState.DEAD, ["refund"])


@pytest.mark.parametrize("in_own_loop", [False, True])
def test_a_failure_is_retried_although_tasks_go_on_while_it_propagates(run_until_empty, shop, in_own_loop):
    async def deliver(ctx):
        propagating = asyncio.Event()

        async def notify():
            await propagating.wait()
            await shop.astep(ctx, "notify")

        notifying = asyncio.create_task(notify())
        try:
            await asyncio.gather(shop.astep(ctx, "ship"))
        finally:
            propagating.set()
            await notifying

    handle = declare_order((lambda ctx: asyncio.run(deliver(ctx))) if in_own_loop else deliver).enqueue()
    run_until_empty()
    assert (handle.status(), shop.done) == (JobState.COMPLETED, ["notify", "ship"])


@pytest.mark.parametrize("going_on_in", ["the handler", "a new task"])
def test_a_failure_in_the_background_is_retried(run, shop, going_on_in):
    async def deliver(ctx):
        shipping = asyncio.create_task(shop.astep(ctx, "ship"))
        await asyncio.wait([shipping])
        notify = shop.astep(ctx, "notify")
        await (notify if going_on_in == "the handler" else asyncio.create_task(notify))
        await shipping

    assert (run(deliver), shop.done) == (JobState.COMPLETED, ["notify", "ship"])


@pytest.mark.parametrize("failing_in", ["the handler", "the pool"])
def test_a_failure_is_retried_although_a_pool_goes_on(run_until_empty, shop, failing_in):
    def deliver(ctx):
        def step(name):
            failed.wait()
            try:
                shop.step(ctx, name)
            finally:
                connection.close()

        failed = threading.Event()
        with ThreadPoolExecutor(1) as pool, ThreadPoolExecutor(1) as later:
            if failing_in == "the pool":
                failed.set()
                wait([shipping := pool.submit(step, "ship")])
                later.submit(step, "notify").result()
                return shipping.result()
            pool.submit(step, "notify")
            try:
                return shop.step(ctx, "ship")
            finally:
                failed.set()

    handle = declare_order(deliver).enqueue()
    run_until_empty()
    assert (handle.status(), shop.done) == (JobState.COMPLETED, ["notify", "ship"])


def test_a_step_around_parallel_steps_keeps_all_of_them_from_running_after_the_refund(run, shop):
    async def saga(ctx):
        async def ship_all():
            async with asyncio.TaskGroup() as tasks:
                shipping = tasks.create_task(shop.astep(ctx, "ship"))
                tasks.create_task(ship_more(shipping))

        async def ship_more(shipping):
            await (asyncio.Event().wait() if ctx.attempt == 1 else asyncio.wait([shipping]))
            await shop.astep(ctx, "ship more")

        try:
            await ctx.arun_step("ship all", ship_all)
        except* ShippingError:
            await asyncio.gather(shop.astep(ctx, "refund"), shop.astep(ctx, "apologize"))
            raise

    assert (run(saga), sorted(shop.done)) == (JobState.DEAD, ["apologize", "refund"])


@pytest.mark.parametrize("other", ["is cancelled", "still runs"])
def test_the_steps_beside_the_failed_one_do_not_run_after_the_refund(run, shop, other):
    async def saga(ctx):
        begun = asyncio.Event()

        async def ship_more():
            begun.set()
            if ctx.attempt == 1:
                await asyncio.Event().wait()
            shop.do("ship more")

        async def ship():
            if ctx.attempt == 1:
                await begun.wait()
            await shop.astep(ctx, "ship")

        try:
            if other == "still runs":
                await asyncio.gather(shipping := asyncio.create_task(ctx.arun_step("more", ship_more)), ship())
            async with asyncio.TaskGroup() as tasks:
                shipping = tasks.create_task(ctx.arun_step("more", ship_more))
                tasks.create_task(ship())
        except* ShippingError:
            await asyncio.gather(shop.astep(ctx, "refund"), shop.astep(ctx, "apologize"), return_exceptions=True)
            shipping.cancel()
            raise

    shop.failing.append("refund")
    assert (run(saga), sorted(shop.done)) == (JobState.DEAD, ["apologize", "refund"])


@pytest.mark.parametrize("form", ["pool", "abandoned task"])
def test_one_step_around_other_parallel_work_is_not_entered_after_the_refund(run_until_empty, shop, form):
    def step(ctx, name):
        try:
            shop.step(ctx, name)
        finally:
            connection.close()

    def in_pool(ctx):
        with ThreadPoolExecutor(1) as pool:
            for name in ("ship", "ship more"):
                pool.submit(step, ctx, name).result()

    async def abandon(ctx):
        shipping = asyncio.create_task(shop.astep(ctx, "ship more"))
        if ctx.attempt == 1:
            shipping.cancel()
            raise ShippingError(code=504)
        await shipping

    def saga(ctx):
        try:
            ctx.run_step("ship all", in_pool if form == "pool" else async_to_sync(abandon), ctx)
        except ShippingError:
            shop.step(ctx, "refund")
            raise

    shop.failing.append("refund")
    handle = declare_order(saga).enqueue()
    run_until_empty()
    assert (handle.status(), shop.done) == (JobState.DEAD, ["refund"])


def test_no_step_starts_inside_one_that_has_failed(run, shop):
    async def saga(ctx):
        refunded = asyncio.Event()

        async def ship_more():
            await refunded.wait()
            await shop.astep(ctx, "ship more")

        async def ship_all():
            tasks.append(asyncio.create_task(ship_more()))
            await asyncio.gather(shop.astep(ctx, "ship"), *tasks)

        tasks = []
        try:
            await ctx.arun_step("ship all", ship_all)
        except ShippingError:
            await shop.astep(ctx, "refund")
            refunded.set()
            await asyncio.wait(tasks)

    assert (run(saga), shop.done) == (JobState.COMPLETED, ["refund"])


def test_a_handled_snooze_ends_the_job_instead_of_repeating_forever(shop):
    def poll():
        if shop.failing and shop.failing.pop():
            raise Snooze(0)

    def deliver(ctx):
        try:
            ctx.run_step("poll", poll)
        finally:
            shop.step(ctx, "log")

    handle = declare_order(deliver).enqueue()
    with freeze_clock() as clock:
        for _ in range(2):
            clock.advance(seconds=2)
            run_quietly()
    assert (handle.status(), shop.done) == (JobState.DEAD, ["log"])


def test_a_failure_is_retried_in_a_pool_that_copies_the_context(run_until_empty, shop):
    def deliver(ctx):
        def step(name):
            try:
                shop.step(ctx, name)
            finally:
                connection.close()

        with ThreadPoolExecutor(1) as pool:
            futures = [pool.submit(copy_context().run, step, name) for name in ("ship", "notify")]
        futures[0].result()

    handle = declare_order(deliver).enqueue()
    run_until_empty()
    assert (handle.status(), shop.done) == (JobState.COMPLETED, ["notify", "ship"])


def test_a_later_fallback_keeps_the_exception_of_an_earlier_one(run, shop):
    async def deliver(ctx):
        async def look_up():
            raise KeyError

        try:
            await asyncio.gather(shop.astep(ctx, "ship"))
        except ShippingError:
            await shop.astep(ctx, "fallback")
        try:
            await asyncio.gather(ctx.arun_step("look up", look_up))
        except KeyError:
            await shop.astep(ctx, "guess")

    shop.failing += ["fallback", "guess"]
    assert (run(deliver), shop.done) == (JobState.COMPLETED, ["fallback", "guess"])


def test_a_fallback_leaves_a_step_in_the_background_to_be_retried(run, shop):
    async def deliver(ctx):
        notifying = asyncio.create_task(shop.astep(ctx, "notify"))
        await asyncio.wait([notifying])
        try:
            await shop.astep(ctx, "ship")
        except ShippingError:
            await shop.astep(ctx, "fallback")
        await notifying

    shop.failing.append("notify")
    assert (run(deliver), shop.done) == (JobState.COMPLETED, ["fallback", "notify"])


def test_a_timeout_before_the_step_begins_is_a_failure(run, shop):
    async def saga(ctx):
        try:
            async with asyncio.timeout(0 if ctx.attempt == 1 else None):
                await shop.astep(ctx, "ship")
        except TimeoutError:
            await shop.astep(ctx, "refund")
            raise

    shop.failing = []
    assert (run(saga), shop.done) == (JobState.DEAD, ["refund"])


@pytest.mark.parametrize("failing_in", ["the handler", "the pool"])
def test_a_saga_in_threads(run_until_empty, shop, failing_in):
    def saga(ctx):
        def call(function, *args):
            try:
                function(ctx, *args)
            finally:
                connection.close()

        with ThreadPoolExecutor(1) as pool:
            if failing_in == "the pool":
                pool.submit(call, shop.saga).result()
            pool.submit(call, shop.step, "charge").result()
            try:
                shop.step(ctx, "ship")
            except ShippingError:
                with ThreadPoolExecutor(1) as refunds:
                    refunds.submit(call, shop.step, "refund").result()
                raise

    handle = declare_order(saga).enqueue()
    run_until_empty()
    assert (handle.status(), shop.done) == (JobState.DEAD, ["charge", "refund"])


@pytest.mark.parametrize("library", ["urllib", "requests"])
def test_a_retry_finishes_the_refund_after_an_http_error(run, shop, library):
    def ship():
        if library == "urllib":
            raise urllib.error.HTTPError("carrier", 422, "No such street", Message(), io.BytesIO())
        response = requests.Response()
        response.status_code = 422
        response.raise_for_status()

    def saga(ctx):
        try:
            ctx.run_step("ship", ship)
        except OSError as error:
            if (error.code if library == "urllib" else error.response.status_code) != 422:
                raise
            shop.step(ctx, "refund")
            raise Discard("refunded") from error

    shop.failing = ["refund"]
    assert (run(saga), shop.done) == (JobState.DEAD, ["refund"])


@pytest.mark.parametrize("is_exported", [True, False])
def test_a_retry_gets_the_real_class_although_the_log_has_copied_it(shop, is_exported):
    error = ShippingError(code=503) if is_exported else type("LocalError", (Exception,), {})()

    @job("test.order", max_attempts=3, retry=Constant(0))
    def order(ctx, password):
        try:
            with ctx.step("ship"):
                raise error
        except type(error):
            shop.step(ctx, "refund")

    shop.failing = ["refund"]
    make_stand_in(error, Exception)
    look_alike = is_exported and type("ShippingError", (Exception,), {})
    handle = order.enqueue(password="correct horse")
    run_quietly()
    assert (handle.status(), shop.done) == (JobState.COMPLETED, ["refund"]), look_alike


def test_a_redrive_finishes_the_refund_and_only_force_ships(shop):
    shop.failing += ["refund"] * 3
    handle = declare_order(shop.saga).enqueue()
    run_quietly()
    assert broker.redrive_jobs(handle.id, actor="ada").changed == 1
    run_quietly()
    assert shop.done == ["charge", "refund"]

    broker.redrive_jobs(handle.id, force=True, actor="ada")
    run_quietly()
    assert (handle.status(), shop.done) == (JobState.COMPLETED, ["charge", "refund", "ship"])


@pytest.mark.parametrize("deletion", ["cancel", "discard", "edit"])
def test_a_redrive_is_refused_if_the_saved_steps_are_gone(shop, deletion):
    def saga(ctx):
        try:
            shop.saga(ctx)
        except ShippingError as error:
            raise (Cancel if deletion == "cancel" else Discard)("refunded") from error

    handle = declare_order(saga).enqueue()
    run_quietly()
    if deletion == "discard":
        broker.discard_jobs(handle.id, actor="ada")
    elif deletion == "edit":
        broker.edit_job(handle.id, {"address": "Main Street"}, actor="ada")

    for action in (broker.redrive_jobs, broker.retry_jobs):
        [refusal] = action(handle.id, actor="ada").refusals
        assert mentions(refusal.reason, "--force")
    assert broker.redrive_jobs(handle.id, force=True, actor="ada").changed == 1
    broker.cancel_jobs(handle.id, actor="ada")
    assert broker.redrive_jobs(handle.id, actor="ada").changed == 1


def test_a_later_attempt_gets_the_same_exception():
    def fail(error):
        raise error

    def replay(error):
        first = FakeJobContext()
        with contextlib.suppress(Exception):
            first.run_step("x" * 200, fail, error)
        first.run_step("refund", int)
        with pytest.raises(type(error)) as caught:
            FakeJobContext(steps=first.steps).run_step("x" * 200, int)
        return caught.value

    error = replay(ShippingError(code=Decimal(503), response=object()))
    assert (str(error), error.code) == ("carrier answered 503", Decimal(503))
    with pytest.raises(ResultNotStored):
        _ = error.response.status_code
    assert OpaqueError in Exception.__subclasses__()  # Another package's class, whose name can't be read.
    assert replay(type("Unexported", (Exception,), {})("text")).args == ("text",)
    effect, cause = ValueError(), KeyError("street")
    effect.__cause__, cause.__cause__ = cause, effect
    assert repr(replay(effect).__cause__) == repr(cause)
    assert replay(FileNotFoundError(2, "gone")).errno == 2
    assert replay(KeyError("a\x00b", object())).args[0].startswith("a")


def test_a_test_can_start_after_a_handled_failure(shop):
    shop.failing = []
    with pytest.raises(ShippingError):
        shop.saga(FakeJobContext(steps={"charge": None, "ship": ShippingError(code=503)}))
    assert shop.done == ["refund"]


def test_a_saved_failure_is_shown_without_secrets(admin_client):
    @job("test.order", max_attempts=1)
    def order(ctx, password):
        error = ValueError(f"refused {password}", ("login", password))
        error.api_key = "key-of-the-carrier"
        with contextlib.suppress(ValueError), ctx.step("ship"):
            raise error
        ctx.run_step("refund", int)
        raise Discard("refunded")

    handle = order.enqueue(password="correct horse")
    run_quietly()
    stored = json.dumps(list(JobStep.objects.values_list("result", flat=True)))
    assert ("refused" in stored, "horse" in stored, "carrier" in stored) == (True, False, False)
    assert "ship (failed)" in admin_client.get(detail_url("deadletter", handle.id), follow=True).text
