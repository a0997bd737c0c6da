"""Create jobs. Every enqueue takes a list, and a single enqueue is a list of one.

``prepare`` validates a job and applies its defaults, without any SQL. ``pipeline.store_jobs()`` then lists the steps.
"""
