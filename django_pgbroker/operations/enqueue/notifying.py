"""Wake workers in the round trip of an insert, if the caller has no transaction open."""

from django_pgbroker.runtime.db.listener import CHANNEL
from django_pgbroker.runtime.db.notifier import may_notify, record_notification
from django_pgbroker.store.gateway import SINGLE_INSERTS, CallerGateway, Params, Row


class NotifyingGateway(CallerGateway):
    """Adds a notification of ``queue`` to an insert that commits by itself, within the notifier's rate limit."""

    def __init__(self, gateway: CallerGateway, queue: str) -> None:
        super().__init__(gateway.alias, gateway.connection)
        self._queue = queue
        #: The queue, if the last statement notified it. Otherwise that is left to the notifier.
        self.notified: str | None = None

    def fetch_guarded(self, name: str, params: Params | None = None) -> list[Row]:
        self.notified = None
        # A batch is left to the notifier, because other notifications would have to wait for its longer commit.
        commits = name in SINGLE_INSERTS and not self.is_in_transaction
        if not (commits and may_notify(self, self._queue) and self.can_combine):
            return super().fetch_guarded(name, params)
        rows, sent = self.fetch_pair(name, "try_notify", {**(params or {}), "channel": CHANNEL, "queue": self._queue})
        if sent:
            self.notified = self._queue
            record_notification(self, self._queue)
        return rows
