"""Arguments and results of types that JSON lacks. docs/reference/payload.md describes the stored format."""
