"""Observe log records after the project's handlers, without giving a handler to a logger that has none.

Such a handler would turn off ``basicConfig()``, Python's fallback to standard error, and any setup that depends on
``hasHandlers()``. So each logger gets a last filter. If no handler will get a record, that filter reports it. Otherwise
it puts a handler behind the last one. A record factory adds the filter to new loggers.
"""

import logging
from collections.abc import Callable
from functools import cache, lru_cache
from typing import Any

from django_pgbroker import telemetry

#: Maps each function that receives the records to one that is first called with each of a record's handlers.
observers: dict[Callable[[logging.LogRecord], object], Callable[[logging.Handler], None]] = {}

_loggers_with_handler: set[logging.Logger] = set()


class TapFilter:
    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger

    def filter(self, record: logging.LogRecord) -> bool:
        handlers = telemetry.find_handlers(self._logger, skip=())
        if not handlers or all(type(each) is logging.NullHandler for each in handlers):
            _report(record)
            return True
        for prepare in list(observers.values()):
            for handler in handlers:
                prepare(handler)
        if type(handlers[-1]) is not JobLogHandler and (owner := _find_last_owner(self._logger)):
            # A new list, because other threads may be iterating over this one.
            owner.handlers = [*_own_handlers(owner), JobLogHandler(owner)]
            _loggers_with_handler.add(owner)
        return True


class JobLogHandler(logging.NullHandler):
    """A ``NullHandler``, because it prints nothing and needs no lock, and libraries that look for output skip those."""

    def __init__(self, logger: logging.Logger) -> None:
        super().__init__()
        self._logger = logger

    @staticmethod
    def attach() -> None:
        """Call this before each job, because imports and earlier jobs can add loggers and remove handlers."""
        _add_record_factory()
        _add_filters(len(telemetry.get_named_loggers()))
        for logger in list(_loggers_with_handler):
            if not _own_handlers(logger):
                _loggers_with_handler.discard(logger)
                logger.handlers = _own_handlers(logger)

    def handle(self, record: logging.LogRecord) -> bool:
        if _find_last_owner(self._logger) is self._logger:
            # The project may have removed its handlers since. Python's fallback counts this one.
            fallback, logger = logging.lastResort, logging.getLogger(str(record.name))
            if fallback and record.levelno >= fallback.level and not telemetry.find_handlers(logger, JobLogHandler):
                fallback.handle(record)
            _report(record)
        return True


def _report(record: logging.LogRecord) -> None:
    for observe in list(observers):
        observe(record)


def _find_last_owner(logger: logging.Logger) -> logging.Logger | None:
    """Return the last logger whose handlers get this logger's records."""
    inherited = _find_last_owner(logger.parent) if logger.propagate and logger.parent else None
    return inherited or (logger if logger.handlers else None)


def _own_handlers(logger: logging.Logger) -> list[logging.Handler]:
    return [each for each in logger.handlers if type(each) is not JobLogHandler]


def _add_filter(logger: object) -> None:
    if isinstance(logger, logging.Logger) and not (logger.filters and type(logger.filters[-1]) is TapFilter):
        logger.filters = [*(each for each in logger.filters if type(each) is not TapFilter), TapFilter(logger)]


@lru_cache(maxsize=1)
def _add_filters(_logger_count: int) -> None:
    """Records can bypass the factory, and a project can replace it."""
    for logger in (logging.root, *list(telemetry.get_named_loggers().values())):
        _add_filter(logger)


@cache
def _add_record_factory() -> None:
    make_record, loggers = logging.getLogRecordFactory(), telemetry.get_named_loggers()

    def make_observed_record(*args: Any, **kwargs: Any) -> logging.LogRecord:
        record = make_record(*args, **kwargs)
        _add_filter(loggers.get(record.name, logging.root))
        return record

    logging.setLogRecordFactory(make_observed_record)
