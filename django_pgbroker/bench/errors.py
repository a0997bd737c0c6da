"""The exception that ``pgbroker_bench`` reports as a one-line error."""

from django_pgbroker.domain.errors import PgbrokerError


class BenchError(PgbrokerError):
    """The benchmark can't run here, or its result is invalid."""
