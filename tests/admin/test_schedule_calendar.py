"""The date labels of a schedule's calendar."""

import re
from datetime import UTC, datetime

import pytest

from django_pgbroker.admin.schedules.heatmap import draw_heatmap
from django_pgbroker.operations.schedules.history import RecentRuns, build_heatmap

pytestmark = pytest.mark.django_db


def test_every_third_week_has_the_date_of_its_monday():
    strip = build_heatmap(RecentRuns((), None), "UTC", datetime(2026, 12, 2, tzinfo=UTC))

    dates = re.findall(r'class="pgb-date"[^>]*>([^<]+)', draw_heatmap(strip))

    assert dates == ["7 Sep", "28 Sep", "19 Oct", "9 Nov", "30 Nov"]
