"""Assemble a worker, for the command, the web server, the sidecar and the recorder."""
