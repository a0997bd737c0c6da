from contextlib import ExitStack
from functools import partial

import pytest

from tests.fixtures.server import embedded_binaries
from tests.versions.conftest import release, releases  # noqa: F401

pytest.register_assert_rewrite("tests.guides.deployment")

from tests.guides.deployment import Deployment  # noqa: E402


@pytest.fixture
def deploy(pytestconfig, tmp_path):
    binaries = pytestconfig.getoption("--postgres-bin") or embedded_binaries()
    with ExitStack() as cleanup:
        yield partial(Deployment, binaries=binaries, folder=tmp_path, cleanup=cleanup)
