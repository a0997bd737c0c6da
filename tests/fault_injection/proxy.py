"""A loopback TCP proxy for PostgreSQL that can slow down or stall traffic without either side noticing."""

import asyncio
import contextlib
import threading
from typing import Any


class Proxy:
    """Forwards connections to the server, using an event loop in its own thread.

    Args:
        database: The server's ``DATABASES`` entry. Its HOST may be a Unix socket directory.
        bytes_per_second: The speed of each connection in each direction.
    """

    def __init__(self, database: dict[str, Any], bytes_per_second: float | None = None) -> None:
        self._bytes_per_second = bytes_per_second
        self._database = database
        self._loop = asyncio.new_event_loop()
        self._flowing = asyncio.Event()
        self._flowing.set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._server = self._loop.run_until_complete(asyncio.start_server(self._serve, "127.0.0.1", 0))
        self.port = self._server.sockets[0].getsockname()[1]
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    @property
    def database(self) -> dict[str, Any]:
        """A ``DATABASES`` entry that connects through this proxy."""
        return {**self._database, "HOST": "127.0.0.1", "PORT": str(self.port)}

    def stall(self) -> None:
        """Stall traffic in both directions. The kernel still acknowledges packets, so keepalives don't notice."""
        self._loop.call_soon_threadsafe(self._flowing.clear)

    def flow(self) -> None:
        """Resume stalled traffic."""
        self._loop.call_soon_threadsafe(self._flowing.set)

    def cut(self) -> None:
        """Close all connections, stalled or not. New connections are still accepted."""
        asyncio.run_coroutine_threadsafe(self._cut(), self._loop).result(60)

    def close(self) -> None:
        """Close all connections and stop the proxy."""
        self._loop.call_soon_threadsafe(self._server.close)
        self.cut()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(60)
        self._loop.close()

    async def _cut(self) -> None:
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server_reader, server_writer = await self._connect()
        pumps = [
            self._loop.create_task(self._pump(reader, server_writer)),
            self._loop.create_task(self._pump(server_reader, writer)),
        ]
        self._tasks.update(pumps)
        await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
        for pump in pumps:
            pump.cancel()
        await asyncio.gather(*pumps, return_exceptions=True)
        self._tasks.difference_update(pumps)
        for each in (writer, server_writer):
            each.close()

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        host, port = self._database["HOST"], self._database["PORT"] or "5432"
        if host.startswith("/"):
            return await asyncio.open_unix_connection(f"{host}/.s.PGSQL.{port}")
        return await asyncio.open_connection(host, int(port))

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(65536):
                await self._flowing.wait()
                if self._bytes_per_second:
                    await asyncio.sleep(len(data) / self._bytes_per_second)
                writer.write(data)
                await writer.drain()
