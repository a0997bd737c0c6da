"""The page of a limit offers Reset whenever that would change something."""

from datetime import timedelta

import pytest
from django.test import Client
from django.utils import timezone

from django_pgbroker.models import LimitKey
from tests import factories
from tests.admin.pages import detail_url, levels_of, list_url

pytestmark = pytest.mark.django_db


def test_reset_is_offered_while_a_retry_after_pauses_the_limit(operator: Client):
    limit = factories.LimitFactory(overridden_at=None, overridden_by=None, declared_by="code", declared_maximum=5)
    page, reset = detail_url("limit", limit.pk), f"{list_url('limit')}{limit.pk}/reset/"
    LimitKey.objects.create(id=1, limit=limit, key="", paused_until=timezone.now() + timedelta(hours=1))
    assert reset in operator.get(page).text

    response = operator.post(reset, {"confirmed": "1", "kind": "concurrency", "reason": "It is back"}, follow=True)

    assert levels_of(response) == ["success"]
    assert reset not in operator.get(page).text
