"""The statements for export, erasure and legal holds."""
