"""The private and undocumented parts of sentry-sdk that the integration uses. CI runs this with versions 2 and 3."""

import pytest
import sentry_sdk
from sentry_sdk import Scope
from sentry_sdk.scope import ScopeType, global_event_processors, use_isolation_scope, use_scope
from sentry_sdk.utils import current_stacktrace

from django_pgbroker.contrib.sentry import spans
from django_pgbroker.contrib.sentry.events import build_failure
from django_pgbroker.domain.attempt_results import record_error
from django_pgbroker.domain.records import AttemptResult
from django_pgbroker.domain.states import JobState, Outcome

IS_VERSION_2 = sentry_sdk.VERSION.startswith("2.")


@pytest.fixture
def use_client():
    """Return a function that activates a client without a transport or integrations, in new scopes."""
    with use_isolation_scope(Scope(ty=ScopeType.ISOLATION)), use_scope(scope := Scope(ty=ScopeType.CURRENT)):
        yield lambda **options: scope.set_client(sentry_sdk.Client(default_integrations=False, **options))


@pytest.mark.skipif(not IS_VERSION_2, reason="Version 3 always streams spans.")
def test_streaming_is_read_from_the_experiments(use_client):
    use_client()
    assert not spans._is_streaming()
    use_client(_experiments={"trace_lifecycle": "stream"})
    assert spans._is_streaming()


@pytest.mark.skipif(IS_VERSION_2, reason="Version 2 sends spans only as part of a transaction.")
def test_the_children_of_a_no_op_span_are_not_sampled(use_client):
    use_client(traces_sample_rate=1.0)
    with sentry_sdk.traces.start_span(name="job") as parent, spans.drop_streamed_spans():
        child = sentry_sdk.traces.start_span(name="query")
    assert (parent.sampled, child.sampled) == (True, False)


def test_global_event_processors_run_in_the_order_of_their_list(use_client):
    calls, original = [], list(global_event_processors)
    use_client()
    global_event_processors[:] = [lambda event, hint, name=name: calls.append(name) or event for name in "ab"]
    try:
        sentry_sdk.capture_message("text")
    finally:
        global_event_processors[:] = original
    assert calls == ["a", "b"]


def test_a_scope_lists_the_headers_of_its_trace(use_client):
    use_client()
    spans.continue_trace({"sentry-trace": f"{'a' * 32}-{'b' * 16}"})
    assert dict(sentry_sdk.get_current_scope().iter_trace_propagation_headers())["sentry-trace"].startswith("a" * 32)


def test_an_event_is_built_from_an_exception(use_client):
    use_client()
    try:
        raise KeyError("key")
    except KeyError as error:
        result = AttemptResult(1, 1, Outcome.FAILED, JobState.DEAD, error=record_error(error))
        event, hint = build_failure(result, error)
    [exception] = event["exception"]["values"]
    assert (exception["stacktrace"]["frames"][-1]["module"], hint["exc_info"][0]) == (__name__, KeyError)


def test_the_current_stack_has_the_modules_of_its_frames():
    assert __name__ in [frame["module"] for frame in current_stacktrace()["frames"]]
