"""The order in which a handler that ignores a stop is interrupted and abandoned."""

from unittest.mock import Mock

import pytest

from django_pgbroker.worker.handlers.link import StopRequests
from django_pgbroker.worker.pools.base import Running
from django_pgbroker.worker.timeouts import Stop, StopKind, TimeoutMonitor


@pytest.mark.parametrize("polls", [(0, 5, 9, 10), (0, 60, 64, 65)], ids=["on time", "after a stall"])
def test_a_handler_is_interrupted_half_a_grace_period_before_it_is_abandoned(polls):
    events = []
    pools = Mock(
        running=Mock(return_value=[Mock(begun_at=0)]),
        interrupt=lambda token, stop, is_last_call: events.append(("interrupted" if is_last_call else "asked", now)),
        abandon=lambda token: events.append(("abandoned", now)),
    )
    stops = Mock(find=lambda token: Stop(StopKind.CANCELLED, "test"))
    monitor = TimeoutMonitor(
        pools, stops, Mock(), grace_seconds=10, identify=Mock(), make_result=Mock(), deliver=Mock()
    )

    for now in polls:
        monitor._check(now)

    assert events == [("asked", polls[0]), ("interrupted", polls[1]), ("abandoned", polls[3])]


def test_time_in_a_debugger_does_not_count_but_the_timeout_applies_afterwards():
    claim = Mock(lease_token=7, timeout_seconds=10, deadline_at=None)
    pools, beat, is_paused = Mock(running=lambda: [Running(claim, 0)]), Mock(), Mock()
    monitor = TimeoutMonitor(
        pools, StopRequests(), Mock(), grace_seconds=10, identify=Mock(), make_result=Mock(), deliver=Mock(),
        is_paused=is_paused, beat=beat,
    )  # fmt: skip

    interrupts = []
    for now, is_paused.return_value in [(4, False), (50, True), (104, True), (109, False), (110, False)]:
        monitor._check(now)
        interrupts.append(pools.interrupt.call_count)

    assert interrupts == [0, 0, 0, 0, 1]
    beat.assert_called_with(7)
