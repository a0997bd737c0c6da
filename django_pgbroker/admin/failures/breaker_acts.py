"""What operators do to circuit breakers, as their screen offers it."""

from django_pgbroker.admin.act import Act
from django_pgbroker.domain import verbs
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.operations.failures import breakers

OPEN = Act(
    verbs.OPEN_BREAKER,
    breakers.open_breaker,
    "Hold {} open",
    condition=lambda breaker: breaker.state != BreakerState.OPEN or breaker.probes_at is not None,
    consequence="Nothing that it guards begins until somebody closes it; those that run go on.",
    is_destructive=True,
    is_mild=True,
)
CLOSE = Act(
    verbs.CLOSE_BREAKER,
    breakers.close_breaker,
    "Close {}",
    condition=lambda breaker: breaker.state != BreakerState.CLOSED,
    consequence="Everything that waits behind it may run at once.",
)

ALL = (OPEN, CLOSE)
