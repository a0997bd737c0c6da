"""Call one handler and turn its return value or exception into an outcome. Start with ``executor``.

This package also runs in child processes, so it imports nothing else from the worker. Do not move its exception
classes: their module names are stored with errors and hashed into fingerprints.
"""
