"""Database access for export, erasure and legal holds."""
