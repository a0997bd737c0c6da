"""Let one of many workers respond to each job. See "Waking workers" in docs/design.md."""
