"""Stateful tests that run random sequences of operations (histories) and check the database against a model."""
