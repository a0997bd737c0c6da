"""``JobType``, and the registry of the job types in this process. ``@job`` adds to it."""

import inspect
import json
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from traceback import walk_tb
from typing import TYPE_CHECKING, Any, ClassVar

from asgiref.sync import iscoroutinefunction
from django.apps import apps
from django.conf import settings
from django.utils.timezone import get_current_timezone

from django_pgbroker.conf import get_settings, is_configured
from django_pgbroker.domain.arguments import (
    ANY_ARGUMENTS,
    CONTEXT_ARGUMENT,
    HandlerSignature,
    bind_arguments,
    read_signature,
)
from django_pgbroker.domain.errors import (
    ArgumentTypeWarning,
    ConfigurationError,
    DuplicateJobType,
    InvalidArguments,
    InvalidName,
    UnknownJobType,
    prefixing_errors,
    show_value,
    warn_caller,
)
from django_pgbroker.domain.executor_kinds import ExecutorKind
from django_pgbroker.domain.failures.backoff import (
    DEFAULT_ATTEMPTS,
    DEFAULT_TIMEOUTS_AND_CRASHES,
    Exponential,
    RetryPolicy,
)
from django_pgbroker.domain.failures.breakers import CircuitBreaker
from django_pgbroker.domain.failures.classification import ErrorName, ErrorRules, read_error_rules
from django_pgbroker.domain.failures.retry_by_error import FallbackPolicy, read_policy
from django_pgbroker.domain.failures.stored_policy import find_stored_policy
from django_pgbroker.domain.limits.declared import (
    ConcurrencyOption,
    Limit,
    RateLimitOption,
    check_shared_limits,
    read_job_limits,
)
from django_pgbroker.domain.limits.deduplication import Debounce, Deduplication, Unique, read_deduplication
from django_pgbroker.domain.limits.key_template import KeyTemplate
from django_pgbroker.domain.names import MAIL_JOB_TYPE, check_job_type_name, is_built_in, suggest
from django_pgbroker.domain.sensitive import hiding_invalid, read_encrypted, read_sensitive
from django_pgbroker.domain.text import abridge, bounded_str
from django_pgbroker.domain.typed.annotations import KnownClasses
from django_pgbroker.domain.typed.conversion import Entered, Mismatch
from django_pgbroker.domain.typed.handler_types import HandlerTypes, Upcaster
from django_pgbroker.domain.typed.serialization import decode
from django_pgbroker.domain.wrappers import inspect_signature

if TYPE_CHECKING:
    from django_pgbroker.domain.records import JobFailure
    from django_pgbroker.domain.schedules.declared import DeclaredSchedule

type Hook = Callable[["JobFailure"], object]
type ErrorNames = ErrorName | Collection[ErrorName]

#: The options of a job type that are called with a ``JobFailure``.
HOOKS = ("on_failure", "on_dead", "on_lost")

#: The maximum number of jobs in one call of a chunked handler.
MAX_CHUNK = 1_000

_may_load: ContextVar[bool] = ContextVar("pgbroker_may_load", default=True)
_import_errors: ContextVar[list[str] | None] = ContextVar("pgbroker_import_errors", default=None)


class _RetryPolicyField:
    """A dataclass field that returns the job type's own policy, or else the current ``DEFAULT_RETRY``."""

    def __set__(self, job_type: "JobType", policy: RetryPolicy | Callable[..., Any] | None) -> None:
        with prefixing_errors(f"Job type {job_type.name!r}"):
            vars(job_type)["_retry_policy"] = None if policy is None else read_policy(policy)

    def __get__(self, job_type: "JobType | None", owner: type) -> RetryPolicy:
        if job_type is None:
            return None  # type: ignore[return-value]  # @dataclass reads the field's default from the class.
        policy: RetryPolicy | None = vars(job_type)["_retry_policy"]
        if policy is not None:
            return policy
        # A project's long delays must not stall an operator's bulk action or a forwarded job.
        if is_built_in(job_type.name) and job_type.name != MAIL_JOB_TYPE:
            return Exponential()
        # Celery's own retries are attempts too, and would select one of the longest default delays after a crash.
        if job_type.is_celery_task and not is_configured("DEFAULT_RETRY"):
            return Exponential()
        return get_settings().default_retry


@dataclass(frozen=True, eq=False, repr=False)
class JobType:
    """A handler under a stable name, with the defaults for its jobs. Invalid options raise ``ConfigurationError``.

    The fields are the options of ``@job``, which documents them. Durations are in seconds, and ``None`` means the
    default from the settings. The fields with ``init=False`` are derived from the others.

    Args:
        check_change: Called with the old and new arguments of an edit or a clone. It raises to reject them.
        no_retry_reason: If set, the handler's exceptions are not retried unless they ask for it, and this says why.
        payload_limit_bytes: Replaces a lower ``PAYLOAD_LIMIT_BYTES`` if there is no ``PAYLOAD_STORAGE``.
    """

    #: Whether crashes can quarantine the type or a job. Otherwise such a job becomes a dead letter.
    can_be_quarantined: ClassVar[bool] = True
    is_celery_task: ClassVar[bool] = False
    #: ``migrate`` doesn't import Celery's task modules.
    is_stored_by_migrate: ClassVar[bool] = True
    #: Whether a job that is stored with the longest timeout gets that of the worker's own job type instead.
    has_workers_timeout: ClassVar[bool] = False
    has_strict_priority: ClassVar[bool] = False
    keep_choices: ClassVar[tuple[str, ...]] = ("all", "failures", "none")
    #: The line that is suggested if the type's history is large.
    keep_example: ClassVar[str] = '@job("{name}", keep="failures")'

    name: str
    handler: Callable[..., Any]
    aliases: tuple[str, ...] = ()
    queue: str | None = None
    priority: int | str | None = None
    max_attempts: int | None = None
    timeout_seconds: int | None = None
    heartbeat_timeout_seconds: int | None = None
    statement_timeout_seconds: float | None = None
    lock_timeout_seconds: float | None = None
    max_interruptions: int | None = None
    max_snoozes: int | None = None
    retry_policy: _RetryPolicyField = _RetryPolicyField()
    retry_on: ErrorNames = ()
    no_retry_on: ErrorNames = ()
    on_failure: Hook | None = None
    on_dead: Hook | None = None
    on_lost: Hook | None = None
    version: int = 1
    store_result: bool = True
    executor: ExecutorKind | None = None
    is_atomic: bool = False
    chunk: int | None = None
    chunk_wait_seconds: float | None = None
    arguments: Callable[..., Any] | None = None
    breaker: CircuitBreaker | None = None
    quarantine_after: int | None = None
    schedules: tuple["DeclaredSchedule", ...] = ()
    concurrency: ConcurrencyOption | None = None
    rate_limit: RateLimitOption | None = None
    sequence_key: str | None = None
    unique: bool | Unique = False
    debounce: Debounce | None = None
    upcasters: Mapping[int, Upcaster] = field(default_factory=dict)
    tags: tuple[str, ...] = ()
    sensitive: Collection[str] = ()
    keep: str = "all"
    at_most_once: bool = False
    retry_on_timeout: bool = True
    no_retry_reason: str | None = None
    payload_limit_bytes: int = 0
    check_change: Callable[[Mapping[str, Any], Mapping[str, Any]], None] | None = None
    types: HandlerTypes = field(init=False)
    deduplication: Deduplication | None = field(init=False, default=None)
    limits: tuple[Limit, ...] = field(init=False)
    sequence: KeyTemplate | None = field(init=False, default=None)
    is_async: bool = field(init=False)
    signature: HandlerSignature = field(init=False)
    session_limits: Mapping[str, float] = field(init=False)
    error_rules: ErrorRules = field(init=False)

    def __post_init__(self) -> None:
        for name in self.names:
            try:
                check_job_type_name(name)
            except InvalidName as error:
                raise ConfigurationError(str(error)) from None
        with prefixing_errors(f"Job type {self.name!r}"):
            if type(self.version) is not int or not 1 <= self.version <= 32_767:
                raise ConfigurationError(
                    f"version must be an integer between 1 and 32,767, got {show_value(self.version)}."
                )
            if inspect.isgeneratorfunction(self.handler) or inspect.isasyncgenfunction(self.handler):
                raise ConfigurationError(
                    f"{self.place} is a generator function, so calling it would not run its code. "
                    "Remove the yield or iterate over it in a regular function."
                )
            object.__setattr__(self, "is_async", _is_async(self.handler))
            self._check_chunk()
        signature = ANY_ARGUMENTS if self.arguments is dict else read_signature(self.arguments or self.handler)
        object.__setattr__(self, "signature", signature)
        object.__setattr__(self, "session_limits", self._read_session_limits())
        with prefixing_errors(f"Job type {self.name!r}"):
            self._check_executor()
            self._check_keep()
            self._check_retry_options()
            self._read_failure_options()
            types = HandlerTypes(self.arguments or self.handler, self.signature, self.version, self.upcasters)
            object.__setattr__(self, "types", types)
            self._read_limits()
            self._read_sensitive()

    def __repr__(self) -> str:
        return f"<job type {self.name!r}>"

    def _read_limits(self) -> None:
        limits = read_job_limits(self.name, self.signature, self.concurrency, self.rate_limit)
        object.__setattr__(self, "limits", limits)
        if self.sequence_key is not None:
            sequence = KeyTemplate.parse("sequence_key", self.sequence_key)
            sequence.check("sequence_key", self.signature)
            object.__setattr__(self, "sequence", sequence)
        deduplication = read_deduplication(
            self.names, self.signature, self.types,
            unique=self.unique, debounce=self.debounce, sequence=self.sequence,
        )  # fmt: skip
        object.__setattr__(self, "deduplication", deduplication)

    def _read_sensitive(self) -> None:
        """Reject sensitive arguments in keys, which are stored as text or as a guessable hash."""
        names = read_sensitive(self.sensitive, self.signature)
        object.__setattr__(self, "sensitive", names)
        uses: list[tuple[str, Collection[str | None]]] = [
            ("The key or cost of a limit", (*limit.key_arguments, limit.cost_argument)) for limit in self.limits
        ]
        if self.sequence is not None:
            uses.append(("sequence_key", self.sequence.names))
        if self.deduplication is not None:
            template = self.deduplication.template
            uses.append(("The unique or debounce key", template.names if template else names))
        for option, used in uses:
            if exposed := names.intersection(used):
                raise ConfigurationError(
                    f"{option} would expose the sensitive argument {min(exposed)!r}. Set a key that uses other "
                    'arguments, such as "{order_id}".'
                )

    def _read_failure_options(self) -> None:
        object.__setattr__(self, "error_rules", read_error_rules("the job type", self.retry_on, self.no_retry_on))
        for option in HOOKS:
            _check_hook(option, getattr(self, option))

    def _read_session_limits(self) -> dict[str, float]:
        limits = {"statement_timeout": self.statement_timeout_seconds, "lock_timeout": self.lock_timeout_seconds}
        return {name: seconds for name, seconds in limits.items() if seconds is not None}

    def _check_executor(self) -> None:
        on_loop = self.is_async and self.executor in (None, ExecutorKind.ASYNC)
        if on_loop and self.session_limits:
            raise ConfigurationError(
                f"{next(iter(self.session_limits))} requires a dedicated database connection, "
                "but async jobs share connections. Add executor='thread'."
            )
        if self.is_atomic and self.is_async:
            raise ConfigurationError(
                "atomic=True requires a sync handler because Django does not support "
                f"transactions in async code, but {self.place} is async def."
            )
        if self.executor is ExecutorKind.ASYNC and not self.is_async:
            raise ConfigurationError(
                f"executor='async' requires an async def handler. {self.place} is sync and would block the event loop."
            )

    def _check_keep(self) -> None:
        if self.keep not in self.keep_choices:
            raise ConfigurationError(f"keep must be 'all', 'failures' or 'none', got {show_value(self.keep)}.")
        if self.keep != "all" and self.is_atomic:
            raise ConfigurationError(
                f"keep={self.keep!r} cannot be used with atomic=True, because the history is "
                "the record that the transaction committed. Use a short period in PGBROKER['RETENTION'] instead."
            )

    def _check_retry_options(self) -> None:
        for option in ("at_most_once", "retry_on_timeout"):
            if not isinstance(value := getattr(self, option), bool):
                raise ConfigurationError(f"{option} must be True or False, got {show_value(value)}.")
        for is_set, option, reason in (
            (self.is_atomic, "atomic=True", "an atomic job already commits its writes exactly once"),
            (self.max_interruptions is not None, "max_interruptions", "the first interruption is final"),
            (self.quarantine_after is not None, "quarantine_after", "the first crash is final"),
        ):
            if is_set and self.at_most_once:
                raise ConfigurationError(
                    f"at_most_once=True cannot be combined with {option}, because {reason}. Remove one of them."
                )

    def _check_chunk(self) -> None:
        if self.chunk_wait_seconds is not None and self.sequence_key is not None:
            raise ConfigurationError(
                "chunk_wait cannot be combined with sequence_key, because the jobs of a sequence run one at a time. "
                "Remove one of them."
            )
        if self.chunk is None:
            if self.chunk_wait_seconds is not None:
                raise ConfigurationError(
                    "chunk_wait only applies to chunked handlers. Remove it or set chunk, such as chunk=100."
                )
            if self.arguments is not None:
                raise ConfigurationError(
                    "arguments= only applies to chunked handlers. Remove it or set chunk, such as chunk=100."
                )
            return
        if type(self.chunk) is not int or not 2 <= self.chunk <= MAX_CHUNK:
            raise ConfigurationError(
                f"chunk must be an integer between 2 and {MAX_CHUNK:,}, got {show_value(self.chunk)}."
            )
        if not callable(self.arguments):
            raise ConfigurationError(
                "chunk= requires arguments= to describe the arguments of one job. Pass a "
                "dataclass, a function with those parameters, or dict to accept any arguments."
            )
        for is_set, option in (
            (self.is_async, "async def"),
            (self.is_atomic, "atomic=True"),
            (self.executor not in (None, ExecutorKind.THREAD), f"executor={self.executor}"),
            (self.heartbeat_timeout_seconds is not None, "heartbeat_timeout"),
        ):
            if is_set:
                raise ConfigurationError(
                    f"chunk= cannot be combined with {option}. A chunked handler must be a "
                    "regular function that runs in a thread."
                )
        if not _takes_one_argument(self.handler, without=CONTEXT_ARGUMENT):
            raise ConfigurationError(
                f"The chunked handler {self.place} must accept a single argument (jobs). Each "
                "job in the list has its own .ctx and .arguments."
            )
        object.__setattr__(self, "executor", ExecutorKind.THREAD)

    @property
    def names(self) -> tuple[str, ...]:
        """The current name, followed by the aliases."""
        return (self.name, *self.aliases)

    @property
    def takes_context(self) -> bool:
        """Whether the handler has a ``ctx`` parameter."""
        return self.signature.takes_context

    @property
    def place(self) -> str:
        """The handler's dotted path, file and line, for error messages."""
        code = getattr(inspect.unwrap(self.handler), "__code__", None)
        where = f" ({code.co_filename}:{code.co_firstlineno})" if code else ""
        return f"{self.handler.__module__}.{getattr(self.handler, '__qualname__', repr(self.handler))}{where}"

    def bind(self, args: Sequence[object], kwargs: Mapping[str, object], *, warn: bool = True) -> dict[str, object]:
        """Return the arguments by name, or raise ``InvalidArguments`` if they don't fit the handler's signature."""
        bound = bind_arguments(self.name, self.signature, args, kwargs)
        if warn and self.types.typed_parameters:
            for mismatch in self.types.find_mismatches(bound):
                message = f"Job type {self.name!r}: {mismatch} Convert the value or change the annotation."
                warn_caller(message, ArgumentTypeWarning)
        return bound

    def bind_stored(
        self, arguments: Mapping[str, object], *, warn: bool = True, strict: bool = True
    ) -> dict[str, object]:
        """Like ``bind()``, for JSON: accept the stored form, and convert plain values to their annotated types.

        Without ``strict``, a value that cannot be converted is kept.
        """
        with hiding_invalid(self.sensitive):
            restored = self.types.restore(read_encrypted(arguments, self.sensitive))
            if isinstance(restored, dict):
                restored = {name: self.convert(name, value, strict=strict) for name, value in restored.items()}
            return self.bind((), restored, warn=warn)

    def convert(self, name: str, value: object, *, strict: bool = True, in_depth: bool = False) -> object:
        """Return one argument that was given as JSON as its annotated type. ``in_depth`` also checks plain values."""
        entered = Entered(get_current_timezone() if settings.USE_TZ else None, in_depth)
        try:
            return self.types.convert_entered(name, value, entered)
        except Exception as error:  # The constructor of a dataclass can raise anything.
            if not strict:
                return value
            if isinstance(error, Mismatch):
                reason = f"Expected a valid {error.expected}" if name in self.sensitive else error.locate(name)
            else:
                reason = "The value doesn't fit its annotated type"
                reason += "" if name in self.sensitive else f". {abridge(bounded_str(error), 400)}"
        raise InvalidArguments(self.name, name, f"{reason.removesuffix('.')}.")


class Registry:
    """Maps names and aliases to job types."""

    def __init__(self) -> None:
        self._by_name: dict[str, JobType] = {}
        #: Modules that were imported while Django started. Every worker knows their job types.
        self.startup_modules: set[str] = set()
        self._forget_classes()
        self._loader: Callable[[], None] | None = None
        self._loading = threading.RLock()
        self._is_loading = False

    def load_later(self, loader: Callable[[], None] | None) -> None:
        """Call ``loader`` to register more job types once they are needed, so that a web process needn't import them.

        They are needed when all job types are listed, or an unknown name is looked up, after Django has started.
        """
        self._loader = loader

    @contextmanager
    def without_loading(self) -> Iterator[None]:
        """List and find only the job types that are already registered. Also works as a decorator.

        Use this in code that runs before the project's tables exist, because the loader imports modules that may query
        them. ``get()`` still calls the loader instead of failing.
        """
        token = _may_load.set(False)
        try:
            yield
        finally:
            _may_load.reset(token)

    @contextmanager
    def tolerating_import_errors(self, *known: str) -> Iterator[list[str]]:
        """Continue with the registered job types if the loader fails, and add its error to the yielded list.

        The loader isn't called again in the block, or at all with a ``known`` error. Code that removes whatever is no
        longer declared must call ``require_all()``.
        """
        token = _import_errors.set(errors := [*known])
        try:
            yield errors
        finally:
            _import_errors.reset(token)

    def require_all(self) -> None:
        """Raise ``ConfigurationError`` if job types are missing because of a tolerated error."""
        self._load()
        if errors := _import_errors.get():
            raise ConfigurationError(f"This action needs all job types. {explain_import_error(errors[0])}")

    def _load(self, *, is_required: bool = False) -> dict[str, JobType]:
        """Return the job types by name, after calling the loader. If it raises, the next call tries again."""
        if self._loader is not None and apps.ready and (is_required or _may_load.get()) and not _import_errors.get():
            with self._loading:
                if self._loader is not None and not self._is_loading:
                    self._is_loading = True
                    try:
                        self._loader()
                        self._loader = None
                    except Exception as error:  # A module can raise anything while it is imported.
                        if (errors := _import_errors.get()) is None:
                            raise
                        errors.append(_summarize(error))
                    finally:
                        self._is_loading = False
        return self._by_name

    def _forget_classes(self) -> None:
        #: The classes that results and signals may contain. A job can return the results of other job types.
        self.classes = KnownClasses(self._list_hints)
        #: Those for steps and cursors, which have no annotation.
        self.saved_classes = KnownClasses(self._list_hints, allows_imported=True)

    def _list_hints(self) -> list[Any]:
        return [hint for job_type in self._list_loaded() for hint in job_type.types.hints().values()]

    def load_result(self, text: str) -> Any:
        """Return a handler's return value for its stored JSON text."""
        return decode(json.loads(text), "result", self.classes)

    def register[T: JobType](self, job_type: T) -> T:
        """Add a job type and return it.

        Raises:
            DuplicateJobType: Its name or an alias is already taken.
            ConfigurationError: Its circuit breaker or a shared limit conflicts with that of another job type.
        """
        names = job_type.names
        for name in names:
            if taken := self._by_name.get(name):
                raise DuplicateJobType(
                    f"The job type name or alias {name!r} is used by both {taken.place} and {job_type.place}. Rename "
                    "one of them."
                )
        if len(set(names)) < len(names):
            raise DuplicateJobType(
                f"Job type {job_type.name!r} at {job_type.place} has a duplicate name in its aliases."
            )
        self._check_resource(job_type)
        if job_type.limits:
            check_shared_limits(job_type.limits, _list_limits(self._list_loaded()))
        self._by_name.update(dict.fromkeys(names, job_type))
        self._forget_classes()
        if not apps.ready:
            self.startup_modules.add(job_type.handler.__module__)
        return job_type

    def _check_resource(self, job_type: JobType) -> None:
        """Check that job types with the same ``resource`` define the same circuit breaker."""
        rules = job_type.breaker
        if rules is None or rules.resource is None:
            return
        for other in self._by_name.values():
            theirs = other.breaker
            if theirs is not None and theirs.resource == rules.resource and theirs != rules:
                raise ConfigurationError(
                    f"Job types {other.name!r} and {job_type.name!r} define different circuit breakers for resource "
                    f"{rules.resource!r}: {theirs} and {rules}. Define the breaker once and use it for both."
                )

    def get(self, name: str) -> JobType:
        """Return the job type with this name or alias, or raise ``UnknownJobType``."""
        try:
            return self._by_name.get(name) or self._load(is_required=True)[name]
        except KeyError:
            shown = show_value(name, 250)
            if errors := _import_errors.get():
                raise UnknownJobType(f"Unknown job type {shown}. {explain_import_error(errors[0])}") from None
            hint = f"{suggest(name, self._by_name)} ".lstrip()
            raise UnknownJobType(
                f"Unknown job type {shown}. {hint}By default, job types are loaded from the jobs.py module of each "
                "installed app. If it is defined elsewhere, such as in tasks.py, add that module to "
                "PGBROKER['JOB_MODULES']."
            ) from None

    def find(self, name: str) -> JobType | None:
        """Return the job type with this name or alias, or ``None``."""
        return self._by_name.get(name) or self._load().get(name)

    def find_loaded(self, name: str) -> JobType | None:
        """Like ``find()``, but don't call the loader."""
        return self._by_name.get(name)

    def names_of(self, name: str) -> tuple[str, ...]:
        """Return all names of the job type with this name or alias, or only ``name`` if it is not registered."""
        known = self.find(name)
        return known.names if known else (name,)

    def find_deduplication(self, name: str) -> Deduplication | None:
        """Return the ``unique`` or ``debounce`` option of a job type, if it is registered and has one."""
        known = self.find(name)
        return known.deduplication if known else None

    def forget(self, name: str) -> JobType | None:
        """Remove a name or alias, and return its job type."""
        return self._by_name.pop(name, None)

    def knows(self, name: str) -> bool:
        """Return whether a job type has this name or alias."""
        return self.find(name) is not None

    def names(self) -> list[str]:
        """Return all names and aliases, sorted."""
        return sorted(self._load())

    def limits(self) -> tuple[Limit, ...]:
        """Return the limits of all job types."""
        return _list_limits(self.all())

    def all(self) -> list[JobType]:
        """Return each job type once, sorted by name."""
        self._load()
        return self._list_loaded()

    def _list_loaded(self) -> list[JobType]:
        return sorted(set(self._by_name.values()), key=lambda job_type: job_type.name)


def _summarize(error: Exception) -> str:
    """Name the error and its module. Staff users see this, so leave out messages that could quote a setting."""
    frames = (frame for frame, _ in walk_tb(error.__traceback__) if frame.f_code.co_name == "<module>")
    place = next((f" in {frame.f_globals.get('__name__')}" for frame in frames), "")
    detail = f": {abridge(str(error), 200)}" if isinstance(error, ImportError | SyntaxError) else ""
    return f"{type(error).__name__}{place}{detail}"


def explain_import_error(error: str) -> str:
    return f"This process can't import a task module ({error}). Fix it, or install what it needs."


def _list_limits(job_types: list[JobType]) -> tuple[Limit, ...]:
    return tuple(limit for job_type in job_types for limit in job_type.limits)


registry = Registry()


def choose_retry_policy(job_type: JobType | None, headers: str | None) -> RetryPolicy:
    """Return the retry policy in the job's headers, or else that of its job type, or else ``DEFAULT_RETRY``.

    If the stored policy can't be read, the fallback adds a note to the reason for the failure.
    """
    policy = get_settings().default_retry if job_type is None else job_type.retry_policy
    try:
        return find_stored_policy(headers) or policy
    except ConfigurationError as error:
        return FallbackPolicy(policy, f"using the job type's retry policy ({str(error).removesuffix('.')})")


def choose_timeout_limit(job_type: JobType | None, max_attempts: int) -> int | None:
    """Return how many of a job's attempts may time out or crash. If the project chose their number, all of them may."""
    if is_configured("DEFAULT_MAX_ATTEMPTS") or (job_type is not None and job_type.max_attempts is not None):
        return None
    # A circuit breaker gives a job an extra attempt for each probe, so that probing costs it nothing.
    probes = max_attempts - DEFAULT_ATTEMPTS
    queues = get_settings().queues or {}
    may_have_breaker = bool(job_type and job_type.breaker) or any(queue.breaker for queue in queues.values())
    return DEFAULT_TIMEOUTS_AND_CRASHES + probes if probes == 0 or (probes > 0 and may_have_breaker) else None


def _check_hook(option: str, hook: object) -> None:
    if hook is None:
        return
    if not callable(hook) or _is_async(hook):
        raise ConfigurationError(f"{option} must be a sync function, got {show_value(hook)}.")
    if not _takes_one_argument(hook):
        raise ConfigurationError(f"{option} must accept one argument, a JobFailure.")


def _takes_one_argument(function: Callable[..., Any], without: str | None = None) -> bool:
    """Return whether a function accepts a single argument, and has no parameter with the name ``without``."""
    try:
        signature = inspect_signature(function)
        signature.bind(None)
    except TypeError:
        return False
    except ValueError:
        return True  # Functions written in C have no signature.
    return without not in signature.parameters


def _is_async(handler: Callable[..., Any]) -> bool:
    return iscoroutinefunction(handler) or iscoroutinefunction(getattr(handler, "__call__", None))  # noqa: B004


def declares_schedules() -> bool:
    """Return whether the settings or a job type declare a schedule."""
    return bool(get_settings().schedules) or any(each.schedules for each in registry.all())
