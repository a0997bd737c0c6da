"""The benchmarks of ``pgbroker_bench``. They run in a temporary database, and may use the store directly."""
