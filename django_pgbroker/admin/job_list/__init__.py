"""The job list that live jobs, archived jobs and dead letters share: tabs, filters and search."""
