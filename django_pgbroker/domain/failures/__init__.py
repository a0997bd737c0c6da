"""Rules for failed jobs: retry policies, error classification, fingerprints and circuit breakers."""
