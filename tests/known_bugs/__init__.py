"""Regression tests for bugs that other job queues have had, indexed by case ID in table.py. Also a Django app."""
