"""The package version. The build reads it from here, and workers record it."""

__version__ = "0.7.0.dev0"
