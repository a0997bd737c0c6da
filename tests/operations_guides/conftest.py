from contextlib import ExitStack
from functools import partial

import pytest

from tests.compatibility.conftest import release, releases, version  # noqa: F401
from tests.fixtures.server import embedded_binaries
from tests.operations_guides.deployment import Deployment


@pytest.fixture
def deploy(pytestconfig, tmp_path):
    binaries = pytestconfig.getoption("--postgres-bin") or embedded_binaries()
    with ExitStack() as cleanup:
        yield partial(Deployment, binaries=binaries, folder=tmp_path, cleanup=cleanup)
