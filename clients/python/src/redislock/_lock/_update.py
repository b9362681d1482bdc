"""The steps of `update`, which is a block with a commit and two shortcuts.

The reads follow each request in the same write, which `Wait` does. And the commit releases the lock.
"""

from collections.abc import Callable, Sequence
from typing import Any

from .._options import CommandList, Word
from . import _guarded
from ._reads import is_read
from ._request import Request
from ._steps import Steps, check


def checked_reads(reads: CommandList, encode: Callable[[Word], object]) -> list[Sequence[Word]]:
    """Returns a copy, so that a later change by the program cannot pass the check."""
    if not isinstance(reads, (list, tuple)) or not all(map(_guarded.is_command, reads)):
        raise TypeError('reads must be a list with one tuple for each command, such as [("GET", "key")]')
    for name, *arguments in reads:
        if not is_read(name):
            raise ValueError(f"{name!r} is no read: let the function return it as a write")
        for argument in arguments:
            encode(argument)  # It raises the library's DataError.
    return [tuple(command) for command in reads]


def read(request: Request) -> Steps[list[Any]]:
    """Returns the replies that have come with the grant. Without them, the rules of `guard` give the outcome."""
    replies = request.read_replies
    request.read_replies = None  # The context keeps the request of a block, and the replies can be large.
    if replies is None:
        replies = []
        for command in request.reads:
            reply = yield from _guarded.guard(request, command)
            replies.append(reply)
    check(request)
    return replies


def write(request: Request, writes: CommandList, replicas: int | None) -> Steps[list[Any]]:
    """Commits the writes, if there are any. The caller must then run `release`."""
    if not isinstance(writes, (list, tuple)):
        example = 'such as [("SET", "key", 1)] or []'
        raise TypeError(f"the function must return a list of commands, {example}, not {type(writes).__name__}")
    if not writes:
        return []
    request.ends_with_commit = True
    # A request that is still under way would lock the key again, and only a release can bar it.
    releases = not (request.settings.at_least or request.lacks_reply)
    return (yield from _guarded.commit(request, [writes], replicas, releases=releases))
