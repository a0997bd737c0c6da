"""Tests for making a staging copy safe."""
