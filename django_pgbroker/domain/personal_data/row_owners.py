"""A compact set of row IDs that remembers each row's tenant."""

from collections.abc import Iterator

_BITS = 4096


class Owners:
    """Maps row IDs to tenant IDs. Consecutive IDs take about one bit each, so many millions fit in a few megabytes."""

    def __init__(self) -> None:
        self._blocks: dict[int, dict[int, int]] = {}

    def add(self, row_id: int, tenant_id: int) -> None:
        if row_id not in self:
            block = self._blocks.setdefault(row_id // _BITS, {})
            block[tenant_id] = block.get(tenant_id, 0) | 1 << row_id % _BITS

    def discard(self, row_id: int) -> None:
        if (tenant_id := self.get(row_id)) is not None:
            self._blocks[row_id // _BITS][tenant_id] ^= 1 << row_id % _BITS

    def get(self, row_id: object) -> int | None:
        """Return the row's tenant ID, or ``None`` if the row is not in the set."""
        if isinstance(row_id, int):
            for tenant_id, bits in self._blocks.get(row_id // _BITS, {}).items():
                if bits >> row_id % _BITS & 1:
                    return tenant_id
        return None

    def __contains__(self, row_id: object) -> bool:
        return self.get(row_id) is not None

    def __iter__(self) -> Iterator[tuple[int, int]]:
        """Yield each ID and its tenant ID. Each tenant's IDs come in descending order."""
        for number in sorted(self._blocks, reverse=True):
            for tenant_id, bits in list(self._blocks[number].items()):
                left = bits
                while left:
                    position = left.bit_length() - 1
                    left ^= 1 << position
                    yield number * _BITS + position, tenant_id
