"""Services shared by producers, workers and maintenance: connections, notifications, payloads and signals."""
