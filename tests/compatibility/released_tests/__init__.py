"""Run the tests of a release against the working tree. See "Compatibility" in docs/contributing.md."""
