"""What failures come to, in pure rules: waits, classes of errors, fingerprints, breakers. For verdicts and reads."""
