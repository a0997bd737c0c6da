"""Start the long-running commands: the worker, the scheduler and the reaper."""
