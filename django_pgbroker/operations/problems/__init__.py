"""The conditions that an operator must act on. Each has one finder and one description, which all reports share."""
