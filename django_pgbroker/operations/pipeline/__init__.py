"""The one way to create jobs. It takes a list, and a single enqueue is a list of one.

1. ``prepare`` validates a job and applies its defaults, without any SQL.
2. ``deduplicate`` locks the keys and sets the duplicates aside.
3. ``backpressure`` checks the queue depth limits and the tenant quotas.
4. ``admit`` locks and checks the dependencies and the run group.
5. ``run`` drives the steps: it inserts the admitted jobs, then notifies workers and sends ``job_enqueued``.
"""
