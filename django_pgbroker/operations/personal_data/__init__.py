"""Export, erasure and legal holds."""
