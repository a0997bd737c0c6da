"""Private RabbitMQ and Redis servers on loopback."""

import os
import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import kombu
import pytest

from tests.maintenance.waiting import wait_until
from tests.ports import reserved_port

#: kombu allows a login five seconds and Celery four, which a busy machine can exceed.
CONNECT_SECONDS = 60


def find_program(name):
    # Debian's wrappers on PATH switch to the rabbitmq user and its directories.
    if path := shutil.which(name, path=f"/usr/lib/rabbitmq/bin:{os.environ['PATH']}"):
        return path
    stop = pytest.fail if os.environ.get("PGBROKER_REQUIRE_BROKERS") == "1" else pytest.skip
    return stop(f"{name} is not installed.")


def create_certificate(folder):
    """Return the paths of a self-signed certificate for 127.0.0.1 and of its key."""
    certificate, key = str(folder / "certificate.pem"), str(folder / "key.pem")
    options = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    command = [find_program("openssl"), *options.split(), "-out", certificate, "-keyout", key]
    subprocess.run(command, check=True, capture_output=True)
    return certificate, key


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Server(ExitStack):
    """A context manager that kills the processes it started."""

    def __init__(self, folder: Path):
        super().__init__()
        self.folder = folder
        self.log = folder / "server.log"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "LANG": "C.UTF-8"}

    def reserve(self):
        return self.enter_context(reserved_port())

    def spawn(self, *command, ports=()):
        with self.log.open("a") as log:
            process = subprocess.Popen(
                command, cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.callback(process.wait)
        self.callback(process.kill)
        wait_until(lambda: process.poll() is not None or all(map(is_listening, ports)), "the server starts", 150)
        assert process.poll() is None, self.log.read_text()
        return process


class Broker(Server):
    def __init__(self, folder):
        super().__init__(folder)
        self.program = find_program(self.name)
        self.certificate, self.key = create_certificate(folder)
        self.port, self.tls_port = self.reserve(), self.reserve()
        self.url = f"{self.scheme}://{self.login}@127.0.0.1:{self.port}"
        self.tls_url = f"{self.scheme}s://{self.login}@127.0.0.1:{self.tls_port}"
        self.process = None

    def kill(self):
        self.process.kill()
        self.process.wait()

    def connect(self, **transport_options):
        return kombu.Connection(self.url, connect_timeout=CONNECT_SECONDS, transport_options=transport_options)

    def take(self, queue):
        """Remove and return the messages in a queue."""
        with self.connect() as connection:
            bound = kombu.Queue(queue, channel=connection.default_channel)
            return list(iter(lambda: bound.get(no_ack=True), None))


class Redis(Broker):
    name, scheme, login = "redis-server", "redis", ":hunter2"

    def start(self):
        options = f"--bind 127.0.0.1 --port {self.port} --tls-port {self.tls_port} --requirepass hunter2"
        options += " --proto-max-bulk-len 1mb"
        tls = ("--tls-cert-file", self.certificate, "--tls-key-file", self.key, "--tls-auth-clients", "no")
        self.process = self.spawn(self.program, *options.split(), *tls, "--save", "", ports=[self.port, self.tls_port])
        return self


class RabbitMQ(Broker):
    name, scheme, login = "rabbitmq-server", "amqp", "tester:hunter2"

    def start(self):
        if self.process is None:
            self._configure()
        self.process = self.spawn(self.program, "-noinput", ports=[self.port, self.tls_port])
        return self

    def _configure(self):
        epmd_port = self.reserve()
        (self.folder / "rabbitmq.conf").write_text(
            f"listeners.tcp.1 = 127.0.0.1:{self.port}\nlisteners.ssl.1 = 127.0.0.1:{self.tls_port}\n"
            f"ssl_options.certfile = {self.certificate}\nssl_options.keyfile = {self.key}\n"
            "max_message_size = 1048576\n"
            "default_user = tester\ndefault_pass = hunter2\ndistribution.listener.interface = 127.0.0.1\n"
        )
        # For each login, RabbitMQ looks up the machine's name, which would otherwise depend on a name server.
        (self.folder / "inetrc").write_text("{lookup, [file]}.\n")
        paths = {
            "CONFIG_FILE": "rabbitmq.conf",
            "ADVANCED_CONFIG_FILE": "advanced.config",
            "CONF_ENV_FILE": "env.conf",
            "ENABLED_PLUGINS_FILE": "plugins",
            "MNESIA_BASE": "data",
            "LOG_BASE": "logs",
        }
        self.environment |= {f"RABBITMQ_{name}": str(self.folder / path) for name, path in paths.items()} | {
            "ERL_EPMD_ADDRESS": "127.0.0.1",
            "ERL_EPMD_PORT": str(epmd_port),
            "ERL_INETRC": str(self.folder / "inetrc"),
            "ERL_FLAGS": "-start_epmd false -kernel inet_dist_use_interface {127,0,0,1} +sbwt none",
            "RABBITMQ_NODENAME": f"test{self.port}@localhost",
            "RABBITMQ_DIST_PORT": str(self.reserve()),
            # The script then replaces itself with the server, so signals reach the server.
            "RABBITMQ_ALLOW_INPUT": "1",
        }
        self.spawn(find_program("epmd"), ports=[epmd_port])

    def control(self, *arguments):
        command = [find_program("rabbitmqctl"), "--node", self.environment["RABBITMQ_NODENAME"], *arguments]
        subprocess.run(command, env=self.environment, check=True, timeout=120)
