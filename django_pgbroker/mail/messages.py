"""Convert an ``EmailMessage`` to a job's arguments and back, without pickle and without importing its class.

The fields are stored, not only the MIME text, because backends for HTTP APIs read them. The stored form must stay
readable, because jobs outlive a deploy.
"""

import email.policy
import re
import sys
from base64 import b64decode, b64encode
from collections.abc import Collection, Mapping
from email import message_from_bytes
from email.generator import BytesGenerator
from email.message import EmailMessage as ModernMessage
from email.message import Message, MIMEPart
from email.mime.base import MIMEBase
from email.utils import formataddr, getaddresses
from io import BytesIO
from typing import Any

import django
from django.conf import settings
from django.core.mail import EmailAlternative, EmailAttachment, EmailMessage, EmailMultiAlternatives
from django.core.mail import message as django_message
from django.core.mail.backends import smtp
from django.utils.functional import Promise

from django_pgbroker.domain.directives import Discard
from django_pgbroker.domain.errors import show_value
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.serialization import encode

_FIELDS = ("subject", "body", "from_email")
_ADDRESS_LISTS = ("to", "cc", "bcc", "reply_to")

#: Django generates these each time that it renders a message. A retry must repeat the first values.
_GENERATED_HEADERS = ("Date", "Message-ID")

#: Attributes that are stored in their own way, or that only matter to the caller.
_NOT_EXTRA = frozenset(
    {*_FIELDS, *_ADDRESS_LISTS, "extra_headers", "alternatives", "attachments", "connection", "_connection"}
)

#: Overriding one of these methods doesn't change a message's MIME text.
_NOT_RENDERING = frozenset({"send", "get_connection", "recipients", "attach", "attach_file", "attach_alternative"})

_NOT_IN_JSONB = re.compile("[\0\ud800-\udfff]")
_NO_CLASSES = KnownClasses(list)
_MISSING = object()


def check_envelope(message: EmailMessage, backend: object) -> None:
    """Raise ``ValueError`` for an invalid address. Rendering misses those in ``bcc``, and SMTP has further rules."""
    for address in (message.from_email, *message.recipients()):
        if "\n" in str(address) or "\r" in str(address):
            raise ValueError(f"The email address {show_value(address)} contains a line break. Remove it.")
        if hasattr(backend, "prep_address"):
            backend.prep_address(address)
        elif isinstance(backend, smtp.EmailBackend):
            django_message.sanitize_address(address, message.encoding or settings.DEFAULT_CHARSET)


def dump_message(message: EmailMessage) -> dict[str, Any]:
    """Return the arguments of a message's job. Invalid headers raise the same errors as in Django's backends."""
    mime, text = _render(message)
    given = {name.lower() for name in message.extra_headers}
    attributes, unstored = _dump_attributes(message)
    envelope: list[Any] = message.recipients()  # Before Django 6.0, an address can be a (name, address) pair.
    recipients = [formataddr(each) if isinstance(each, tuple) else str(each) for each in envelope]
    content = {
        **{name: _dump_value(getattr(message, name)) for name in _FIELDS},
        # In base64, or redaction would remove the addresses from an error that says who was refused.
        **{name: [_dump_text(str(each)) for each in getattr(message, name)] for name in _ADDRESS_LISTS},
        "envelope": list(map(_dump_text, recipients)),
        "headers": {str(name): _dump_value(value) for name, value in message.extra_headers.items()},
        "generated_headers": {
            name: str(mime[name]) for name in _GENERATED_HEADERS if name.lower() not in given and name in mime
        },
        "alternatives": [[_dump_value(body), str(kind)] for body, kind in getattr(message, "alternatives", ())],
        "attachments": [_dump_attachment(each) for each in message.attachments],
        "attributes": attributes,
        "mime": _dump_bytes(text) if _has_own_rendering(message) else None,
    }
    addresses = [address for each in recipients for _, address in getaddresses([each])]
    return {
        # For the admin's search and for erasure, which are case-sensitive. The delivery only uses the hidden addresses.
        "recipients": list(dict.fromkeys([*addresses, *map(str.lower, addresses)])),
        # The key has a credential's name, which hides its value even if the project has no encryption key.
        "email_content": {"secret": content},
        "unstored_attributes": unstored,
    }


class StoredMessage(EmailMultiAlternatives):
    """The message that the real backend receives in a worker."""

    _unstored: Collection[str] = ()

    def __init__(self, email_content: Mapping[str, Any], unstored: Collection[str], only: Collection[str]) -> None:
        """``only`` replaces the recipients of the envelope, without changing the headers."""
        super().__init__()
        content = email_content["secret"]
        vars(self).update(content["attributes"])
        vars(self).update({name: _load_value(content[name]) for name in _FIELDS})
        vars(self).update({name: list(map(_load_value, content[name])) for name in _ADDRESS_LISTS})
        self.extra_headers = {name: _load_value(value) for name, value in content["headers"].items()}
        self.alternatives = [EmailAlternative(_load_value(body), kind) for body, kind in content["alternatives"]]
        self.attachments = list(map(_load_attachment, content["attachments"]))
        self._envelope = only or list(map(_load_value, content["envelope"]))
        self._generated_headers = content["generated_headers"]
        self._mime = _load_value(content["mime"])
        self._unstored = unstored

    def __getattr__(self, name: str) -> Any:
        """Most such attributes, like a template's context, mean nothing to a backend. So only reading one fails."""
        if name in self._unstored:
            raise Discard(
                f"The email backend reads the message's attribute {name!r}, whose value could not be stored. Use only "
                "values that a job's arguments support, and send the message again."
            )
        raise AttributeError(f"'EmailMessage' object has no attribute {name!r}")

    def recipients(self) -> list[str]:
        return list(self._envelope)

    def message(self, **options: Any) -> Any:
        if self._mime is not None:
            policy = options.get("policy", email.policy.default)
            rendered = message_from_bytes(self._mime, _RenderedMessage, policy=policy)
            rendered.text = self._mime
            return rendered
        mime = super().message(**options)
        for name, value in self._generated_headers.items():
            mime.replace_header(name, value)
        return mime


class _RenderedMessage(ModernMessage):
    """Repeats the exact text that a subclass has rendered, which may be signed."""

    text: bytes | None = None

    def as_bytes(self, *args: Any, linesep: str | None = None, **kwargs: Any) -> bytes:
        if self.text is None:  # The parser also uses this class for the parts.
            return super().as_bytes(*args, **kwargs)
        return self.text.replace(b"\r\n", (linesep or self.policy.linesep).encode())


class _LegacyPart(MIMEBase):
    """Django only attaches a legacy part if it is a ``MIMEBase``, whose constructor would add headers."""

    def __init__(self, policy: Any = email.policy.compat32) -> None:
        Message.__init__(self, policy)


def _render(message: Any) -> tuple[Message, bytes]:
    """Render a message as Django's SMTP backend does."""
    if django.VERSION >= (6, 0):
        mime = message.message(policy=email.policy.SMTP)
        return mime, mime.as_bytes()
    mime = message.message()
    return mime, mime.as_bytes(linesep="\r\n")


def _has_own_rendering(message: EmailMessage) -> bool:
    """Return whether ``StoredMessage`` could render the same fields differently."""
    base = EmailMultiAlternatives if isinstance(message, EmailMultiAlternatives) else EmailMessage
    if base is EmailMessage and getattr(message, "alternatives", None):
        return True
    if not all(isinstance(value, str | Promise) for value in message.extra_headers.values()):
        return True  # Such as a datetime, which is stored as text.
    return any(
        name in vars(message) or getattr(type(message), name) is not method
        for name in dir(base)
        if not name.startswith("__") and name not in _NOT_RENDERING and callable(method := getattr(base, name))
    )


def _dump_attributes(message: EmailMessage) -> tuple[dict[str, Any], list[str]]:
    """Return the other attributes of a message and of its class, and the names of those that can't be stored."""
    unset = getattr(sys.modules.get("anymail.utils"), "UNSET", _MISSING)  # To Anymail, it means a missing attribute.
    stored, unstored = {}, []
    for name in dir(message):
        if name in _NOT_EXTRA or name.startswith("__"):
            continue
        if callable(default := getattr(EmailMultiAlternatives, name, _MISSING)):
            continue
        try:
            value = getattr(message, name, _MISSING)
            if not any(value is each for each in (default, unset, _MISSING)):
                value = _evaluate(value)
                encode(value, name, classes=_NO_CLASSES)
                stored[name] = value
        except Exception:  # A property can raise anything.
            unstored.append(name)
    return stored, unstored


def _evaluate(value: Any) -> Any:
    """Translate lazy strings at any depth, while the caller's language is active."""
    kind = type(value)  # isinstance() would load a lazy object, such as request.user.
    if issubclass(kind, Promise):
        return str(value)
    if issubclass(kind, Mapping):
        return {_evaluate(key): _evaluate(each) for key, each in value.items()}
    return kind(map(_evaluate, value)) if kind in (list, tuple, set, frozenset) else value


def _dump_value(value: Any) -> Any:
    """Return ``None``, a number or a string as it is, and use base64 for whatever ``jsonb`` can't store."""
    if value is None or type(value) is int:
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        return _dump_bytes(bytes(value))
    text = str(value)
    return _dump_text(text) if _NOT_IN_JSONB.search(text) else text


def _dump_bytes(data: bytes) -> dict[str, str]:
    return {"bytes": b64encode(data).decode()}


def _dump_text(text: str) -> dict[str, str]:
    return {"text": b64encode(text.encode(errors="surrogatepass")).decode()}


def _load_value(stored: Any) -> Any:
    match stored:
        case {"bytes": data}:
            return b64decode(data)
        case {"text": data}:
            return b64decode(data).decode(errors="surrogatepass")
    return stored


def _dump_attachment(attachment: Any) -> dict[str, Any]:
    if isinstance(attachment, Message):
        return {"part": _dump_bytes(_flatten(attachment)), "is_legacy": not isinstance(attachment, MIMEPart)}
    filename, content, mimetype = attachment
    if isinstance(content, EmailMessage):
        content = _render(content)[1]
    elif isinstance(content, Message):
        content = _flatten(content)
    # Always base64, or redaction would search each log record for every line of a large text file.
    stored = _dump_text(content) if isinstance(content, str) else _dump_value(content)
    return {"filename": _dump_value(filename), "content": stored, "mimetype": _dump_value(mimetype)}


def _load_attachment(stored: Mapping[str, Any]) -> Any:
    if "part" not in stored:
        return EmailAttachment(*(_load_value(stored[name]) for name in ("filename", "content", "mimetype")))
    if stored["is_legacy"]:
        return message_from_bytes(_load_value(stored["part"]), _LegacyPart)
    return message_from_bytes(_load_value(stored["part"]), MIMEPart, policy=email.policy.default)  # type: ignore[arg-type]


def _flatten(part: Message) -> bytes:
    """Leave the folding of long headers to the real backend."""
    buffer = BytesIO()
    BytesGenerator(buffer, mangle_from_=False, maxheaderlen=0).flatten(part)
    return buffer.getvalue()
