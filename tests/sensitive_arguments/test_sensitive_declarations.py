"""The option, the settings, the system checks and the redaction of text."""

import json
import logging
import subprocess
import sys
from html import escape
from urllib.parse import urlencode

import pytest
from django.core.checks import run_checks

from django_pgbroker import Concurrency, ConfigurationError, Debounce, InvalidArguments, RateLimit, Unique
from django_pgbroker.conf import get_settings, read_settings
from django_pgbroker.domain.attempt_results import record_error
from django_pgbroker.domain.redaction import redact
from django_pgbroker.runtime.redaction import redacting, remember_secrets
from tests.sensitive_arguments.keys import CARD, MARKER, OLD


def check_ids(**options):
    return [each.id[-4:] for each in run_checks(**options) if each.id.startswith("django_pgbroker")]


@pytest.mark.parametrize(
    "options",
    [
        {"sensitive": "card"},
        {"sensitive": ["crad"]},
        {"sensitive": [1]},
        {"sequence_key": "{card}"},
        {"unique": True},
        {"unique": Unique("{card}")},
        {"debounce": Debounce(1)},
        {"concurrency": Concurrency(1, key="{card}")},
        {"rate_limit": RateLimit(1, per=1, key="{card}")},
    ],
)
def test_invalid_declaration(declare, options):
    with pytest.raises(ConfigurationError, match="card"):
        declare(**options)


@pytest.mark.parametrize("handler", [lambda **more: None, lambda card="", **more: None])
@pytest.mark.parametrize("declared", ["crad", "cards", "CARD", "crd", "dcar"])
def test_misspelled_name_is_reported_if_the_handler_accepts_any_name(broker_database, declare, handler, declared):
    with pytest.warns(RuntimeWarning, match=f"'card'.*'{declared}'") as caught:
        declare(handler, sensitive=[declared]).enqueue(card=CARD)
    assert MARKER not in str(caught[0].message)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("handler", "declared", "passed"),
    [
        (lambda **more: None, ["card"], ["order", "card_id"]),
        (lambda **more: None, ["card"], ["card", "cart"]),
        (lambda **more: None, ["card", "cards"], ["cards"]),
        (lambda card="", **more: None, ["card"], ["cart"]),
    ],
)
def test_similar_names_that_are_not_misspellings(broker_database, declare, handler, declared, passed):
    declare(handler, sensitive=declared).enqueue(**dict.fromkeys(passed, "value"))


@pytest.mark.parametrize("keys", [OLD, OLD.encode(), [OLD[:-2]], [OLD, None], {"a": OLD}])
def test_invalid_keys_are_not_quoted(keys):
    with pytest.raises(ConfigurationError) as caught:
        read_settings({"ENCRYPTION_KEYS": keys}, ["default"])
    assert OLD[:10] not in str(caught.value)


def test_reprs(declare):
    assert OLD not in repr(get_settings())
    assert MARKER not in repr(declare().s(1, CARD))


@pytest.mark.parametrize("keys", [[], "no.such_function", "tests.sensitive_arguments.keys.OLD"])
def test_check_for_keys(declare, configure, keys):
    declare()
    assert check_ids() == []
    configure(ENCRYPTION_KEYS=keys)
    assert check_ids() == ["W021"]


def test_credential_names(declare, configure):
    def handler(card, smtp_password, secret_id=1, page_token="", reset_password=False, **more): ...

    declare(handler)
    assert (check_ids(), check_ids(include_deployment_checks=True, tags=["security"])) == ([], ["W020"])
    configure(REFUSE_PLAIN_CREDENTIALS=True)
    assert check_ids() == ["E020"]
    charge = declare(handler, sensitive=["smtp_password"])
    assert check_ids() == []
    with pytest.raises(InvalidArguments, match="apiKey"):
        charge.enqueue(1, "x", reset_password=True, apiKey="x")


@pytest.mark.slow
def test_starts_without_cryptography():
    code = (
        "import sys; sys.modules['cryptography'] = None; import django; django.setup(); "
        "from django.core.management import call_command; call_command('check', fail_level='WARNING')"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.parametrize("secret", [CARD, f"it's {MARKER}", f"first\n{MARKER}\tü"])
def test_escaped_forms(secret):
    forms = [repr(secret), ascii(secret), json.dumps(secret), repr(ValueError(repr(secret))), repr(f'"{secret}')]
    forms += [str(secret.encode()), escape(secret), urlencode({"a": secret})]
    with redacting():
        remember_secrets({"card": secret}, ["card"])
        assert MARKER not in redact(" ".join(forms))


def test_overlapping_and_nested_values():
    with redacting():
        remember_secrets({"card": {"pin": 1234, "a@b.c": ["3456", "red", 7, True]}}, ["card"])
        assert redact(redact("pin 123456 a@b.c 7 True")) == "pin [redacted] [redacted] 7 True"
    assert redact("1234") == "1234"


def test_redaction_precedes_truncation_and_fingerprints():
    def record(secret):
        with redacting():
            remember_secrets({"card": secret}, ["card"])
            errors = [ValueError(f"bad {secret}"), ValueError([secret] * 30_000), ExceptionGroup(secret, [OSError()])]
            return list(map(record_error, errors))

    first, second = record(MARKER * 3000), record("other")
    assert MARKER not in str(first)
    assert [each.fingerprint for each in first] == [each.fingerprint for each in second]


def test_only_affected_log_records_change(caplog):
    error, log = ValueError("public"), logging.getLogger("shop")
    with redacting():
        remember_secrets({"card": CARD}, ["card"])
        log.error("order %s", 7, exc_info=error)
        log.error({"event": "paid", "card": CARD})
        log.error("wrong %d", CARD)
        log.error("%(order)s", {"order": 7, "card": CARD})
    plain, structured, *others = caplog.records
    assert (plain.args, repr(plain.exc_info[1])) == ((7,), repr(error))
    assert structured.msg == {"event": "paid", "card": "[redacted]"}
    assert MARKER not in str(list(map(vars, others)))
