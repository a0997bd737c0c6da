"""Tests for the benchmarks. Each runs once at a size that only checks its report and its cleanup."""
