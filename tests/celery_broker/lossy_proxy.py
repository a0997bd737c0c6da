"""A loopback proxy that loses one reply."""

import asyncio
from contextlib import suppress

from tests.fault_injection.proxy import Proxy


class LossyProxy(Proxy):
    """After ``lose(n)``, the server handles the n-th request that has a reply, and the client's connection is cut."""

    def __init__(self, host, port):
        self._countdown = 0
        self._has_asked = False
        super().__init__({"HOST": host, "PORT": port})

    def lose(self, number):
        self._countdown, self._has_asked = number, False

    @property
    def has_lost(self):
        return self._countdown <= 0

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        address = writer.get_extra_info("sockname")
        is_reply = isinstance(address, tuple) and address[1] == self.port
        with suppress(ConnectionError):
            while data := await reader.read(65536):
                if is_reply and self._has_asked:
                    self._countdown -= 1
                    if self._countdown == 0:
                        return
                self._has_asked = not is_reply
                writer.write(data)
                await writer.drain()
