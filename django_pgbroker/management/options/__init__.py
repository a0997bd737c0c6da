"""Declare and parse the command-line options that several commands share."""
