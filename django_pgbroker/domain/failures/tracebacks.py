"""Write tracebacks as Python does, quickly where the same fault comes again and again. For the record of an error."""

from traceback import format_exception, format_exception_only, format_tb

from django_pgbroker.domain.failures.stack_memory import StackMemory

_HEAD = "Traceback (most recent call last):\n"
_CAUSED = "\nThe above exception was the direct cause of the following exception:\n\n"
_DURING = "\nDuring handling of the above exception, another exception occurred:\n\n"

#: Chains of so many errors are written this way.
_LONGEST_CHAIN = 20


_stacks = StackMemory(lambda traceback: "".join(format_tb(traceback)))


def format_traceback(error: BaseException) -> str:
    """The text that ``traceback.format_exception`` makes of an error, its causes and its notes.

    Raises:
        BaseException: whatever the error's own text raises.
    """
    chain = _find_chain(error)
    if chain is None:
        return "".join(format_exception(error))
    parts = []
    for link, joint in chain:
        if link.__traceback__ is not None:
            parts += [_HEAD, _stacks.recall(link.__traceback__)]
        parts += [*format_exception_only(link), joint]
    return "".join(parts)


def _find_chain(error: BaseException) -> list[tuple[BaseException, str]] | None:
    """The error and what led to it, the first one first, each with what is said behind it.

    None where it is a group, a circle or very long: Python itself knows how to write those.
    """
    chain: list[tuple[BaseException, str]] = []
    link: BaseException | None = error
    joint = ""
    while link is not None:
        is_known = any(link is seen for seen, _ in chain)
        if isinstance(link, BaseExceptionGroup) or is_known or len(chain) >= _LONGEST_CHAIN:
            return None
        chain.append((link, joint))
        if link.__cause__ is not None:
            link, joint = link.__cause__, _CAUSED
        elif link.__context__ is not None and not link.__suppress_context__:
            link, joint = link.__context__, _DURING
        else:
            link = None
    return chain[::-1]
