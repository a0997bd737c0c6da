"""Append each email to the file ``mail``, unless this process has lost its mail server."""

import os
from pathlib import Path

from django.core.mail.backends.base import BaseEmailBackend


class Backend(BaseEmailBackend):
    def send_messages(self, messages):
        if Path(f"no-mail-{os.environ['NAME']}").exists():
            raise ConnectionRefusedError
        with Path("mail").open("a") as file:
            file.writelines(f"{each.subject}\n{each.body}\n" for each in messages)
        return len(messages)
