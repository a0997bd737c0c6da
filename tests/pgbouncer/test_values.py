"""Values keep their types and order behind PgBouncer."""

import pytest

from tests.pgbouncer.session_state import CLEAN, read_session_states
from tests.typed_arguments.relay.scenario import each_size, relay

pytestmark = pytest.mark.slow


@each_size
def test_values_outlast_a_killed_worker(start_bouncer, names):
    bouncer = start_bouncer(3, rotates=True)
    relay(names, {"default": bouncer.database}, {}, is_killed=True)

    assert all(state == CLEAN for state in read_session_states(bouncer).values())
