"""Read the forms of a page and submit them as a browser does, with their hidden fields."""

from dataclasses import dataclass, field
from html.parser import HTMLParser


@dataclass
class Form:
    url: str
    values: dict = field(default_factory=dict)

    def submit(self, browser, **values):
        return browser.post(self.url, self.values | values, follow=True)


class _Reader(HTMLParser):
    def __init__(self, url):
        super().__init__()
        self.url, self.forms, self.name = url, [], None

    def handle_starttag(self, tag, attrs):
        attrs = dict(attrs)
        if tag == "form":
            self.forms.append(Form(attrs.get("action") or self.url))
        elif tag in {"select", "textarea"}:
            self.name = attrs.get("name")
            self._set(self.name, "" if tag == "textarea" else None)
        elif tag == "option" and ("selected" in attrs or self.forms[-1].values.get(self.name) is None):
            self._set(self.name, attrs["value"])
        elif tag == "input" and (attrs.get("type") not in {"checkbox", "radio"} or "checked" in attrs):
            name, value = attrs.get("name"), attrs.get("value") or ("on" if "checked" in attrs else "")
            before = self.forms[-1].values.get(name) if self.forms else None
            self._set(name, value if before is None else [*([before] if isinstance(before, str) else before), value])

    def handle_data(self, data):
        if self.lasttag == "textarea" and self.name and self.forms[-1].values.get(self.name) == "":
            self._set(self.name, data.strip())

    def _set(self, name, value):
        if name and self.forms:
            self.forms[-1].values[name] = value


def read_forms(page):
    reader = _Reader(page.request["PATH_INFO"] + f"?{page.request['QUERY_STRING']}".rstrip("?"))
    reader.feed(page.content.decode())
    for form in reader.forms:
        form.values = {name: value for name, value in form.values.items() if value is not None}
    return reader.forms


def find_button(page, url):
    """Return the form of the button that posts to a URL."""
    return next(form for form in read_forms(page) if form.url.partition("?")[0] == url)


def find_confirmation(page):
    """Return the form of a confirmation page, ready to be confirmed."""
    [form] = [form for form in read_forms(page) if form.url.startswith(page.request["PATH_INFO"])]
    return Form(form.url, form.values | {"confirmed": "1"})
