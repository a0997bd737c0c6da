"""Tests of how several workers share notifications and bursts."""
