"""Each request runs in the tenant that the resolver returns."""

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import path

from django_pgbroker import ConfigurationError, tenant
from tests.tenant_context.conftest import read_setting


def resolve(request):
    return request.GET.get("tenant")


def parts():
    yield read_setting()
    with tenant("x"):
        yield read_setting()
        yield read_setting()
    yield read_setting()


async def aparts():
    yield await sync_to_async(read_setting)()


urlpatterns = [
    path("", lambda request: HttpResponse(read_setting())),
    path("fail", lambda request: int(read_setting())),
    path("stream", lambda request: StreamingHttpResponse(parts())),
    path("astream", lambda request: StreamingHttpResponse(aparts())),
]


@pytest.fixture(autouse=True)
def project(settings, tenancy):
    settings.ROOT_URLCONF = __name__
    settings.MIDDLEWARE = ["django_pgbroker.middleware.TenantMiddleware"]
    settings.PGBROKER = {"TENANCY": True, "TENANT_RESOLVER": f"{__name__}.resolve"}


def test_nothing_carries_over_to_the_next_request(client):
    assert client.get("/?tenant=acme").text == "acme"
    with pytest.raises(ValueError, match="globex"):
        client.get("/fail?tenant=globex")
    assert client.get("/").text == ""


def test_a_streaming_response_keeps_its_tenant(client):
    response = client.get("/stream?tenant=a")
    assert [(part, read_setting()) for part in response] == [(b"a", ""), (b"x", ""), (b"x", ""), (b"a", "")]


def test_asgi(async_client):
    async def browse():
        stream = await async_client.get("/astream?tenant=a")
        pages = [(await async_client.get(url)).content for url in ("/?tenant=b", "/")]
        return [part async for part in stream] + pages

    assert async_to_sync(browse)() == [b"a", b"b", b""]


@pytest.mark.parametrize("resolver", [None, "no.such.function"])
def test_a_missing_resolver_is_an_error(client, settings, resolver):
    settings.PGBROKER = {"TENANT_RESOLVER": resolver}
    with pytest.raises(ConfigurationError, match="TENANT_RESOLVER"):
        client.get("/")
