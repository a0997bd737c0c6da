"""The process that runs jobs.

One job passes through these modules. The main loop in ``worker`` drives all but step 4.

1. ``pacing`` decides when to poll, and ``fetching`` which queues to poll and how many jobs to claim. Among
   several workers, ``waking`` chooses one for each notification.
2. ``cycle`` claims the job in a poll cycle, one short transaction on the connection that ``session`` holds.
3. ``claims`` tracks it as in flight, and ``leases`` renews its lease from then on. ``large_values`` counts its bytes.
4. One of the ``pools`` (threads, asyncio or child processes) starts it. ``handlers.executor`` calls the handler and
   puts the outcome, an ``AttemptResult``, in the inbox in ``state``.
5. The next poll cycle acknowledges the outcome. ``handlers.events`` sends its signals, ``breakers`` counts it, and
   ``run_groups`` updates its group.

These modules handle interruptions and failures:

- ``control`` receives cancellations and operators' commands.
- ``timeouts`` interrupts a handler that was cancelled or has timed out.
- ``logs`` saves what failed and long attempts logged, and ``stacks`` adds where a handler hangs.
- ``recovery`` handles a lost database connection.
- ``suspects`` finds the job that crashes workers, by bisection.
- ``watchdog`` acts when leases cannot be renewed or the main loop is stuck.
- ``shutdown`` drains and recycles the worker.

Around the worker are ``options``, its ``connections`` and their ``connection_budget``, the ``health`` endpoints, the
``supervisor`` of several worker processes, and ``single_run``, which runs one job for debugging.
"""
