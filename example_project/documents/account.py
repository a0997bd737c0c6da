"""The demo's admin account."""

import secrets

from django.contrib.auth import get_user_model

USERNAME = "admin"
#: Distinguishes the demo's account from a real user of the same name, whose password must not be changed.
_MARK = "admin@demo.invalid"


def open_account() -> str | None:
    """Give the ``admin`` account a new random password and return it. Return None if a real user has that name."""
    users = get_user_model().objects
    user = users.filter(username=USERNAME).first() or users.create_superuser(USERNAME, _MARK)
    if user.email != _MARK:
        return None
    password = secrets.token_urlsafe(9)
    user.set_password(password)
    user.save()
    return password
