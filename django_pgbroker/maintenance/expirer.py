"""Archive expired jobs."""

from django_pgbroker.maintenance.duty import OnDemandTask, TickResult
from django_pgbroker.store.expire import expire_jobs
from django_pgbroker.store.gateway import Gateway


class Expirer(OnDemandTask):
    """Archive jobs that weren't started before ``expires_at``, including those in paused queues.

    Claims already skip these jobs, so this only records the outcome.
    """

    name = "expirer"
    interval_seconds = 15

    def tick(self, gateway: Gateway, batch: int) -> TickResult:
        expired = len(expire_jobs(gateway, batch))
        return TickResult(expired, has_more=expired >= batch)
