"""One scenario that passes a value through real processes, for the tests of each database setup."""
