"""Services shared by producers, workers and maintenance: connections (``db``), names, payloads and signals."""
