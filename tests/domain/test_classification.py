"""Which errors are retried. The most specific listed class decides, and the job type overrides the settings."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from django_pgbroker.domain.errors import ConfigurationError
from django_pgbroker.domain.failures.classification import ErrorRules, explain_no_retry, read_error_rules
from tests.domain.errors import CardRefused, OpaqueError, Refused, StolenCard
from tests.messages import mentioning, mentions

NOTHING = ErrorRules("the settings")


def explain(error, *, retry_on=(), no_retry_on=(), project=NOTHING):
    return explain_no_retry(error, (ErrorRules("the job type", retry_on, no_retry_on), project))


def test_every_error_is_retried_by_default():
    assert explain(StolenCard()) is None


def test_no_retry_on_covers_class_and_its_subclasses():
    assert mentions(explain(Refused(), no_retry_on=(Refused,)), "Refused", "no_retry_on", "the job type")
    assert mentions(explain(StolenCard(), no_retry_on=(Refused,)), "StolenCard", "Refused", "no_retry_on")
    assert explain(ValueError(), no_retry_on=(Refused,)) is None


def test_most_specific_class_decides():
    rules = {"retry_on": (CardRefused,), "no_retry_on": (Refused, StolenCard)}
    assert explain(Refused(), **rules) is not None
    assert explain(CardRefused(), **rules) is None
    assert explain(StolenCard(), **rules) is not None


def test_first_base_class_in_mro_decides():
    class Both(CardRefused, ConnectionError):
        pass

    assert explain(Both(), retry_on=(CardRefused,), no_retry_on=(ConnectionError,)) is None
    assert explain(Both(), retry_on=(ConnectionError,), no_retry_on=(CardRefused,)) is not None


def test_job_type_overrides_settings_unless_settings_are_more_specific():
    never = ErrorRules("the settings", no_retry_on=(CardRefused,))
    assert explain(CardRefused(), retry_on=(CardRefused,), project=never) is None
    assert mentions(
        explain(CardRefused(), retry_on=(Refused,), project=never), "CardRefused", "no_retry_on", "the settings"
    )


def test_retry_on_excludes_unlisted_errors():
    assert mentions(explain(KeyError(), retry_on=(ValueError,)), "KeyError", "retry_on", "the job type")
    project = ErrorRules("the settings", retry_on=("builtins.OSError",))
    assert mentions(explain(KeyError(), project=project), "KeyError", "retry_on", project[0])
    assert explain(ConnectionError(), project=project) is None


def test_exception_group_is_classified_by_its_own_class():
    group = ExceptionGroup("two", [Refused(), Refused()])
    assert explain(group, no_retry_on=(Refused,)) is None
    assert explain(group, no_retry_on=(ExceptionGroup,)) is not None


def test_class_that_blocks_introspection_is_still_classified():
    assert explain(OpaqueError(), no_retry_on=(Exception,)) is not None


@pytest.mark.parametrize(
    ("retry_on", "no_retry_on"),
    [
        (ValueError, ValueError),
        (ValueError, "builtins.ValueError"),
        ("builtins.ValueError", [KeyError, ValueError]),
        ("not_there.Error", "not_there.Error"),
    ],
)
def test_same_class_in_both_lists_is_rejected(retry_on, no_retry_on):
    with pytest.raises(ConfigurationError, match=mentioning("retry_on", "no_retry_on")):
        read_error_rules("the job type", retry_on, no_retry_on)


KINDS = st.sampled_from([StolenCard, CardRefused, Refused, Exception, BaseException, ValueError])
NAMES = st.frozensets(KINDS, max_size=4)


@given(st.sampled_from([StolenCard, CardRefused, Refused, ValueError]), NAMES, NAMES, NAMES, NAMES)
def test_first_listed_class_in_mro_decides_for_any_rules(kind, own_yes, own_no, all_yes, all_no):
    own_no, all_no = own_no - own_yes, all_no - all_yes
    project = ErrorRules("the settings", tuple(all_yes), tuple(all_no))
    is_retried = explain(kind(), retry_on=tuple(own_yes), no_retry_on=tuple(own_no), project=project) is None

    named = [each for each in kind.__mro__ if each in own_yes | own_no | all_yes | all_no]
    if not named:
        assert is_retried == (not own_yes and not all_yes)
    elif named[0] in own_yes | own_no:
        assert is_retried == (named[0] in own_yes)
    else:
        assert is_retried == (named[0] in all_yes)
