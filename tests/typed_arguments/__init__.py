"""Typed arguments and results, upcasters and oversize payloads."""
