"""Store and restore arguments and results that aren't JSON types, such as decimals, dates and dataclasses.

docs/reference/options.md describes the stored format.
"""
