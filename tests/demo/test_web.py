"""How the demo's web server chooses its port."""

import socket
import time
from collections.abc import Iterator

import pytest
from pytest_django.fixtures import Settings

from example_project.documents.children import Children
from example_project.documents.web import ANY, HOST, PortTaken, choose_port, is_free, responds, start_web_server
from tests.ports import reserved_port

pytestmark = pytest.mark.slow


@pytest.fixture
def taken() -> Iterator[int]:
    with socket.create_server((HOST, 0)) as listener:
        yield listener.getsockname()[1]


@pytest.fixture
def free() -> Iterator[int]:
    with reserved_port() as port:
        yield port


def test_free_port_is_used(free: int) -> None:
    assert is_free(free)
    assert choose_port(free) == free


def test_port_in_use_falls_back_to_any_port(taken: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("PORT", raising=False)

    assert not is_free(taken)
    assert choose_port(taken) == ANY


def test_a_port_named_by_the_environment_is_never_replaced(taken: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PORT", str(taken))

    with pytest.raises(PortTaken, match=rf"{taken}.*PORT"):
        choose_port(taken)


def test_a_port_that_was_taken_meanwhile_is_replaced(
    environment: dict[str, str], free: int, settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DATABASE_URL", environment["DATABASE_URL"])
    monkeypatch.delenv("PORT", raising=False)
    settings.PORT = free
    thieves: list[socket.socket] = []
    with Children() as children:

        def steal_the_port_and_pause() -> None:
            if not thieves:
                thieves.append(socket.create_server((HOST, settings.PORT)))
            children.check_alive()
            time.sleep(0.05)

        address = start_web_server(children, steal_the_port_and_pause)

        assert responds(address)
        assert f":{settings.PORT}/" not in address
    thieves[0].close()
