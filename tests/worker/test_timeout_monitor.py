"""The order in which a handler that ignores a stop is interrupted and abandoned."""

from unittest.mock import Mock

import pytest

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
