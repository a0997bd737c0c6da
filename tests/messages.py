"""Check the values in a message without depending on its wording."""

import re


class Mentions:
    """Equal to any text that contains all the values as whole words: ``assert reason == Mentions(job_id, "dead")``."""

    __hash__ = None

    def __init__(self, *values):
        self.values = values

    def __eq__(self, text):
        patterns = (rf"(?<!\w){re.escape(str(value))}(?!\w)" for value in self.values)
        return isinstance(text, str) and all(re.search(pattern, text) for pattern in patterns)

    def __repr__(self):
        return f"Mentions{self.values}"
