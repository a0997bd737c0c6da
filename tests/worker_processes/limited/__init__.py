"""An app with limited job types, which only the workers of the scenarios with limits install."""
