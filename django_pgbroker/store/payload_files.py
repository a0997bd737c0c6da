"""The statements for arguments that are kept in ``PAYLOAD_STORAGE``."""

from django_pgbroker.store.gateway import CallerGateway, Gateway


def name_file(gateway: CallerGateway, job_id: int) -> str:
    """Return a new file name in ``PAYLOAD_STORAGE``. Call this in the transaction that stores the name."""
    [(name,)] = gateway.fetch("name_payload_file", {"id": job_id})
    return str(name)


def has_placeholder(gateway: CallerGateway, job_id: int, placeholder: str) -> bool:
    """Return whether the job's payload has this placeholder instead of a file name."""
    return bool(gateway.fetch("has_payload_placeholder", {"id": job_id, "placeholder": placeholder}))


def set_file(gateway: CallerGateway, job_id: int, name: str) -> None:
    """Replace the placeholder with the file name."""
    gateway.execute("set_payload_file", {"id": job_id, "name": name})


def find_folder(gateway: Gateway | CallerGateway) -> tuple[str, int]:
    """Return this database's folder, and a transaction ID below which all transactions have finished."""
    [(folder, horizon)] = gateway.fetch("find_payload_folder")
    return folder, horizon
