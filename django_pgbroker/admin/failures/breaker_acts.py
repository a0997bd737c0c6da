"""What operators do to circuit breakers, as their screen offers it."""

from django.utils.translation import gettext_lazy as _

from django_pgbroker.admin.act import Act
from django_pgbroker.domain import verbs
from django_pgbroker.domain.failures.breaker_states import BreakerState
from django_pgbroker.operations.failures import breakers

OPEN = Act(
    verbs.OPEN_BREAKER,
    breakers.open_breaker,
    _("Hold %(target)s open"),
    prompt=_("Are you sure you want to hold %(target)s open?"),
    condition=lambda breaker: breaker.state != BreakerState.OPEN or breaker.probes_at is not None,
    consequence=_("Jobs protected by the breaker do not start until it is closed manually. Running jobs continue."),
    is_destructive=True,
    is_mild=True,
)
CLOSE = Act(
    verbs.CLOSE_BREAKER,
    breakers.close_breaker,
    _("Close %(target)s"),
    condition=lambda breaker: breaker.state != BreakerState.CLOSED,
    consequence=_("Jobs held by the breaker can run immediately."),
)

ALL = (OPEN, CLOSE)
