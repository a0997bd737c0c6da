"""Tests of operator actions on jobs."""
