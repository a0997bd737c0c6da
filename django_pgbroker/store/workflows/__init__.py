"""Database access for dependencies, run groups and signals.

A dependency is stored as an edge from a dependent job to its parent: a job, a run group or a signal. When a parent
finishes or is redriven, a *dependency update* (a ``ParentEnding`` row) records that its dependents still have to be
processed. Changes to a run group's counters are appended as *deltas* and aggregated later, so that its members don't
contend for one row.
"""
