"""A client that checks every response against the OpenAPI file, and hooks for ``PGBROKER["HTTP"]``."""

import json
import re
from importlib.resources import files

import yaml
from django.template import Context, Template
from django.test import Client
from django.urls import resolve
from jsonschema import Draft202012Validator

from django_pgbroker.http import Caller

SPEC = yaml.safe_load(files("django_pgbroker.http").joinpath("openapi.yaml").read_text(encoding="utf-8"))
OPERATIONS = {
    operation["operationId"]: (path, method, operation)
    for path, methods in SPEC["paths"].items()
    for method, operation in methods.items()
}


def expand(node):
    """Resolve references, and forbid undocumented keys in the objects that have required ones."""
    if isinstance(node, list):
        return list(map(expand, node))
    if not isinstance(node, dict):
        return node
    if "$ref" in node:
        _, _, section, name = node["$ref"].split("/")
        return expand(SPEC["components"][section][name])
    closed = {"additionalProperties": False} if "properties" in node else {}
    return {key: expand(value) for key, value in node.items()} | closed


def call(method, path, body=b"", *, token="acme", client=None, content_type="application/json", **headers):
    """Send a request to a path below /pgbroker/. The response gets ``code``, its error code or ``None``."""
    headers = {name.replace("_", "-"): value for name, value in headers.items()}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    data = body if isinstance(body, bytes | str) else json.dumps(body)
    url = f"/pgbroker/{path}"
    response = (client or Client(enforce_csrf_checks=True)).generic(method, url, data, content_type, headers=headers)
    _, documented_method, operation = OPERATIONS[resolve(url).url_name]
    responses, status = operation["responses"], str(response.status_code)
    if method.lower() == documented_method:
        documented = expand(responses.get(status) or responses[f"{status[0]}XX"])
    else:
        documented = expand(SPEC["components"]["responses"]["Error"])
    Draft202012Validator(documented["content"][response["Content-Type"]]["schema"]).validate(response.json())
    assert all(name in response for name in documented.get("headers", ()))
    assert "no-store" in response["Cache-Control"]
    response.code = response.json().get("error", {}).get("code")
    return response


def enqueue(name, arguments=None, **options):
    return call("POST", f"enqueue/tests.{name}", {"arguments": arguments or {}}, **options)


def configure(settings, *names, hook="authorize", **more):
    http = {"hook": f"{__name__}.{hook}", "job_types": [f"tests.{name}" for name in names]}
    settings.PGBROKER = {**settings.PGBROKER, "HTTP": http, **more}


def render(target, options="", **context):
    return Template(f"{{% load pgbroker %}}{{% job_progress target {options} %}}").render(
        Context({"target": target, **context})
    )


def bar(target, options=""):
    """Render a progress bar, and return a function that polls it without credentials."""
    path = re.search(r'data-url="/pgbroker/([^"]+)"', render(target, options))[1]
    return lambda: call("GET", path, token=None)


def authorize(request, action, job_type, job_id):
    """A token is ``tenant`` or ``tenant:name``. The name ``reader`` can only read. Users are in the tenant acme."""
    if token := request.headers.get("Authorization", "").removeprefix("Bearer "):
        tenant, _, name = token.partition(":")
        if name == "reader" and action not in ("status", "result"):
            return None
        return Caller(name or "service", tenant=tenant, csrf_exempt=True)
    return Caller(request.user.get_username(), tenant="acme") if request.user.is_authenticated else None


async def async_hook(request, action, **_):
    return Caller("service", csrf_exempt=True)


def coroutine_hook(request, action, **_):
    return async_hook(request, action)


def true_hook(request, action, **_):
    return True


def raising_hook(request, action, **_):
    raise RuntimeError("hunter2")


def nameless_hook(request, action, **_):
    return Caller("")
