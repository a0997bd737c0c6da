"""Flatten a JSON value into the paths of its keys."""


def keys(path, value):
    if isinstance(value, dict):
        for key, item in value.items():
            yield f"{path}.{key}"
            yield from keys(f"{path}.{key}", item)
    elif isinstance(value, list):
        for item in value:
            topic = item.get("topic", "") if isinstance(item, dict) else ""  # the doctor's figures differ by topic
            yield from keys(f"{path}[{topic}]", item)
