"""Test clients for a superuser and for staff with specific permissions."""

from collections.abc import Callable, Iterator

import pytest
from django.contrib.auth import get_user_model
from django.contrib.auth.models import Permission
from django.test import Client

from django_pgbroker import job
from django_pgbroker.models import JobType, Queue
from django_pgbroker.registry import registry


@pytest.fixture(autouse=True)
def without_declared_names(db: None) -> None:
    """Delete the queues and job types that ``migrate`` registers, so that each test creates its own."""
    Queue.objects.all().delete()
    JobType.objects.all().delete()


@pytest.fixture
def operator(db: None) -> Client:
    """A client that is logged in as a superuser."""
    client = Client()
    client.force_login(get_user_model().objects.create_superuser("root"))
    return client


@pytest.fixture
def staff_with(db: None) -> Callable[..., Client]:
    """A factory for clients of staff users who have only the given permissions."""

    def log_in(*codenames: str) -> Client:
        user = get_user_model().objects.create_user(f"staff-{'-'.join(codenames)}"[:150], is_staff=True)
        permissions = Permission.objects.filter(content_type__app_label="django_pgbroker", codename__in=codenames)
        assert len(permissions) == len(codenames)
        user.user_permissions.set(permissions)
        client = Client()
        client.force_login(user)
        return client

    return log_in


@pytest.fixture
def receipts() -> Iterator[None]:
    """Register a handler for the job type that the factories use."""

    @job("shop.send_receipt")
    def send_receipt(order_id: int, note: str | None = None) -> None: ...

    yield
    registry.forget("shop.send_receipt")
