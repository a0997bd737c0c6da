"""Tests at scale: query plans on large tables, throughput with an old snapshot, and priority ageing."""
