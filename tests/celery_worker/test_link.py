"""The socket between Celery's main process and its sidecar."""

import signal
from contextlib import closing

from django_pgbroker.contrib.celery.consumer.link import Link


def test_a_message_from_a_signal_handler_follows_the_one_that_is_being_sent():
    class Interrupted:
        def __reduce__(self):
            signal.raise_signal(signal.SIGUSR1)
            return str, ("first",)

    sender, receiver = Link.pair()
    with closing(sender), closing(receiver):
        receiver.setblocking(False)
        previous = signal.signal(signal.SIGUSR1, lambda *_: sender.send("second"))
        try:
            sender.send(Interrupted())
        finally:
            signal.signal(signal.SIGUSR1, previous)

        assert (receiver.receive(), receiver.receive()) == (["first", "second"], [])
