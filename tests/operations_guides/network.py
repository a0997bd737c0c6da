"""A private network of Linux namespaces, in which a host can vanish without closing its sockets."""

import os
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path
from secrets import token_hex

import pytest

#: Reserved for documentation. No namespace has a route to anything else.
SUBNET = "192.0.2"


class Namespace:
    def __init__(self, cleanup):
        self.name = f"pgbroker-{token_hex(4)}"
        subprocess.run(["ip", "netns", "add", self.name], check=True, capture_output=True)
        cleanup.callback(self._delete)
        self.ip("link set lo up")

    def _delete(self):
        """Also kill the orphans of the test's workers."""
        for process_id in subprocess.check_output(["ip", "netns", "pids", self.name]).split():
            with suppress(ProcessLookupError):
                os.kill(int(process_id), signal.SIGKILL)
        subprocess.run(["ip", "netns", "delete", self.name], check=True)

    def ip(self, command):
        subprocess.run(["ip", "-n", self.name, *command.split()], check=True, capture_output=True)

    @contextmanager
    def entered(self):
        """Processes that start in this block stay in the namespace. They can still use each other's Unix sockets."""
        with Path("/proc/thread-self/ns/net").open() as previous, Path("/run/netns", self.name).open() as own:
            os.setns(own, os.CLONE_NEWNET)
            try:
                yield
            finally:
                os.setns(previous, os.CLONE_NEWNET)


class Host(Namespace):
    def __init__(self, switch, number, cleanup):
        super().__init__(cleanup)
        self.address, hardware = f"{SUBNET}.{number}", f"02:00:00:00:00:{number:02x}"
        switch.ip(f"link add port{number} type veth peer name eth0 address {hardware} netns {self.name}")
        switch.ip(f"link set port{number} master switch up")
        # As behind a router, no failed ARP request tells the clients that the host is gone.
        switch.ip(f"neighbour add {self.address} lladdr {hardware} dev switch nud permanent")
        self.ip(f"address add {self.address}/24 dev eth0")
        self.ip("link set eth0 up")

    def vanish(self):
        self.ip("link set eth0 down")


def make_network(cleanup):
    """Return a namespace for clients and two hosts, or skip the test."""
    try:
        clients = Namespace(cleanup)
        clients.ip("link add switch address 02:00:00:00:00:01 type bridge")
        clients.ip(f"address add {SUBNET}.1/24 dev switch")
        clients.ip("link set switch up")
        return clients, Host(clients, 2, cleanup), Host(clients, 3, cleanup)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"Can't create network namespaces: {getattr(error, 'stderr', error)}")
