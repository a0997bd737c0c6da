"""Crash drills that end processes, connections and servers at the worst time under load. Also a Django app."""
