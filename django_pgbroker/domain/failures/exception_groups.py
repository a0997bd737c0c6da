"""Look inside exception groups. ``split()`` recurses, and visits a shared member every time it appears."""

from collections.abc import Iterator


def walk_leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield each exception in a group once, or the exception itself if it is not a group.

    ``BaseExceptionGroup.split()`` is no substitute: it recurses, and visits a shared member every time it appears.
    """
    left, seen = [error], set()
    while left:
        each = left.pop()
        if id(each) not in seen:
            seen.add(id(each))
            if isinstance(each, BaseExceptionGroup):
                left += each.exceptions
            else:
                yield each
