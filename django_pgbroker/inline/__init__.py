"""Inline mode: with ``PGBROKER["INLINE"]``, jobs run in the calling thread when their transaction commits.

``gateway`` takes the place of the job tables and keeps jobs in ``memory``. ``runner`` passes them to ``executor``,
which is the worker's executor without its queries. Nothing imports this package while the setting is off.
"""
