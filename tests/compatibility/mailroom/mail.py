"""An email backend that appends to the file ``inbox``, and fails while the file ``mail-is-down`` exists."""

from pathlib import Path

from django.core.mail.backends.base import BaseEmailBackend


class Backend(BaseEmailBackend):
    def send_messages(self, email_messages):
        if Path("mail-is-down").exists():
            raise ConnectionError("The mail server is down.")
        with Path("inbox").open("a") as file:
            file.writelines(message.body for message in email_messages)
        return len(email_messages)
