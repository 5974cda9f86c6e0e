"""Asks the owners of a feed's counters for their numbers."""

import time
from collections.abc import Callable, Collection

from .._answer import Answer, parse_answer
from .._errors import InvalidResponse, SeqError
from .._transport.commands import Commands, Counter, kind_of, name_of, stable_of
from .._transport.io import Reply, text_of

QUESTIONS_MAX = 1_000
"""How many counters one SEQ.STABLE may name."""

Question = tuple[Counter, int]
"""A counter and a cursor."""


class Owners:
    def __init__(self, commands: Commands, check_open: Callable[[], None]) -> None:
        self._commands = commands
        self._check_open = check_open

    async def ask(self, counter: Counter, cursor: int) -> Answer:
        """Raises the errors of `Commands.stable`, and PROTOCOL for an answer without ranges."""
        return _checked((await self._send({counter: cursor}))[counter])

    async def ask_all(self, questions: Collection[Question]) -> dict[Question, Answer | SeqError]:
        """Asks about up to QUESTIONS_MAX valid counters, usually with one command for each kind.

        A reply names only counters, so a command has each counter once, with its lowest cursor.
        The answer also holds for the higher cursors that the counter has reached. The others are
        asked again, because only the owner can reject them.
        """
        answers: dict[Question, Answer | SeqError] = {}
        while rest := [it for it in questions if it not in answers]:
            kind = kind_of(rest[0][0])
            rest = [it for it in rest if kind_of(it[0]) == kind]
            lowest: dict[Counter, int] = {}
            for counter, cursor in rest:
                lowest[counter] = min(cursor, lowest.get(counter, cursor))
            try:
                replies = await self._send(lowest)
            except SeqError as error:
                replies = dict.fromkeys(lowest, error)
            for counter, cursor in rest:
                if isinstance(reply := replies[counter], SeqError) or cursor <= reply.up_to:
                    answers[counter, cursor] = reply
                elif cursor <= reply.latest:
                    answers[counter, cursor] = reply._replace(up_to=cursor)
        return answers

    async def _send(self, cursors: dict[Counter, int]) -> dict[Counter, Answer | SeqError]:
        """Asks about counters of one kind in one command. Raises the error of the whole command."""
        commands, kind = self._commands, kind_of(next(iter(cursors)))
        words: list[str | int] = ["SEQ.STABLE", "EARLY", "WITHRECENT", kind]
        for counter, cursor in cursors.items():
            words += [name_of(counter), cursor, 0]

        async def attempt(left_s: float) -> Reply:
            self._check_open()
            return await commands.request(tuple(words), limit_s=left_s)

        return _parse_answers(await commands.retry(attempt), cursors)


def _checked(answer: Answer | SeqError) -> Answer:
    if isinstance(answer, SeqError):
        raise answer
    return answer


def _parse_answers(rows: Reply, cursors: dict[Counter, int]) -> dict[Counter, Answer | SeqError]:
    """No owner holds the token 0, so with EARLY, a counter without a row stands at its cursor.

    The exception is a counter whose owner is down. It is safe to treat it in the same way.
    """
    now = time.monotonic()
    answers: dict[Counter, Answer | SeqError] = {
        counter: Answer(cursor, cursor, None, now) for counter, cursor in cursors.items()
    }
    by_name = {name_of(counter): counter for counter in cursors} if rows else {}
    for row in rows or ():
        counter = by_name.get(text_of(row[0])) if len(cursors) > 1 else next(iter(cursors))
        if counter is None:
            raise InvalidResponse(f"unexpected row in the reply to SEQ.STABLE: {row!r:.200}")
        try:
            up_to = stable_of([row], cursors[counter])
            if len(row) < 5 or not isinstance(row[4], list):
                raise InvalidResponse(f"no ranges in the reply to SEQ.STABLE: {row!r:.200}")
            answers[counter] = parse_answer(up_to, int(row[2]), row[4])
        except SeqError as error:
            answers[counter] = error
    return answers
