"""Memory follows the slots of a worker and the size of a page, not the number of large jobs."""
