"""Any exception that a handler raises, however it misbehaves, produces an outcome that can be stored."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.attempt_results import MESSAGE_LIMIT, REASON_LIMIT, TRACEBACK_LIMIT, decide_after_error
from django_pgbroker.domain.directives import Cancel, Discard, Retry, Snooze
from django_pgbroker.domain.failures.backoff import Exponential
from django_pgbroker.domain.failures.classification import ErrorRules
from django_pgbroker.domain.failures.retry_by_error import ByError
from django_pgbroker.domain.states import JobState, Outcome
from tests.domain.errors import OpaqueError, Refused
from tests.worker.claims import make_claim

POLICY = ByError({Refused: Exponential(), "requests.Timeout": Exponential()})
RULES = (
    ErrorRules("the job type", (), ("builtins.KeyError", Refused)),
    ErrorRules("the settings", (Exception,), ("a.B",)),
)


class Raising(Exception):
    """An exception whose methods and properties all raise."""

    def __str__(self):
        raise SystemExit

    def __repr__(self):
        raise KeyboardInterrupt

    @property
    def retry_after(self):
        raise SystemExit

    @property
    def response(self):
        raise MemoryError

    @property
    def reason(self):
        raise RuntimeError


class Texts(Exception):
    """An exception whose ``str()`` is the given text."""

    def __init__(self, text):
        super().__init__()
        self.text = text

    def __str__(self):
        return self.text


class NoText(Exception):
    def __str__(self):
        return 42  # noqa: PLE0307 - the point of it


def make_module_odd():
    return type("Strange", (Exception,), {"__module__": 42})()


def make_name_odd():
    return type("Strange" * 100, (Exception,), {"__module__": "\ud800\x00" * 100})()


def make_cycle():
    first, second = ValueError("first"), KeyError("second")
    first.__cause__, second.__cause__ = second, first
    first.__context__ = second
    return first


def make_deep_group():
    group = ExceptionGroup("0", [ValueError("\x00")])
    for depth in range(200):
        group = ExceptionGroup(str(depth), [group, Raising()])
    return group


def make_long_chain():
    error = ValueError("0")
    for depth in range(500):
        following = ValueError(str(depth))
        following.__cause__ = error
        error = following
    return error


ODD = {
    "raising": Raising,
    "no class": OpaqueError,
    "module": make_module_odd,
    "name": make_name_odd,
    "no text": NoText,
    "cycle": make_cycle,
    "group": make_deep_group,
    "chain": make_long_chain,
    "reason": lambda: Cancel(Raising()),
    "retry": lambda: Retry(5, Raising()),
    "discard": lambda: Discard(OpaqueError()),
}


def evaluate(error, **columns):
    return decide_after_error(make_claim(**columns), error, 5, POLICY, lambda: 0.5, rules=RULES, max_snoozes=3)


def check(result):
    for text, limit in (
        (result.reason, REASON_LIMIT),
        *zip((result.error or ())[:3], (200, MESSAGE_LIMIT, TRACEBACK_LIMIT), strict=False),
    ):
        assert text is None or len(text) <= limit
        assert text is None or "\x00" not in text
        assert text is None or text.encode("utf-8") is not None
    assert 0 <= result.delay_seconds <= 366 * 86_400
    if result.error:
        assert 0 < result.error.fingerprint < 2**63


@pytest.mark.parametrize("name", ODD)
@pytest.mark.parametrize("attempt", [1, 3])
def test_misbehaving_exception_has_storable_outcome(name, attempt):
    error = ODD[name]()
    try:
        raise error
    except BaseException as raised:
        result = evaluate(raised, attempt=attempt)

    check(result)
    assert result.outcome is (Outcome.CANCELLED if name == "reason" else Outcome.FAILED)


@given(
    error=st.one_of(
        st.builds(Texts, st.text(st.characters(), max_size=50).map(lambda text: text * 1000)),
        st.builds(ValueError, st.text()),
        st.builds(KeyError, st.binary()),
        st.builds(OSError, st.integers(), st.text()),
        st.builds(Snooze, st.floats(1), st.text()),
        st.builds(Retry, st.none() | st.floats(0), st.text()),
        st.builds(Cancel, st.text()),
        st.builds(Discard, st.text() | st.binary() | st.none()),
        st.text(min_size=1).map(lambda name: type(name.replace("\x00", ""), (Refused,), {})()),
    ),
    attempt=st.integers(1, 32_767),
    snoozes=st.integers(0, 5),
)
def test_any_error_message_has_storable_outcome(error, attempt, snoozes):
    result = evaluate(error, attempt=attempt, max_attempts=10, snoozes=snoozes)

    check(result)
    assert (result.delay_seconds > 0) == (result.next_state is JobState.SCHEDULED)
    if result.next_state is JobState.DEAD:
        assert result.reason
