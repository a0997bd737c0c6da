"""One program per job queue. protocol.py describes how the benchmark runs them."""
