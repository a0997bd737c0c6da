"""Due work makes progress, is held on purpose, or is reported."""
