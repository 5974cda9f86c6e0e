"""Gives the exchange the form of each framework. It imports one only when that is used."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, MutableMapping
from importlib import import_module
from typing import Any

from .._context import start_task
from .._transport.blocking_io import run
from .exchange import Answer, Exchange, Rules

STALL_MAX_S = 30
"""An ASGI stream ends if its device takes no event for this long."""

Message = MutableMapping[str, Any]
View = Callable[..., Any]


class Endpoint:
    """Serves the devices of a blocking feed. `Feed.endpoint` makes it.

    A waiting device holds a thread or a greenlet, so run gunicorn with gevent for many of them.
    """

    def __init__(self, rules: Rules) -> None:
        self._rules = rules

    @property
    def django(self) -> View:
        """Is a view, as in `path("sync", endpoint.django)`. `authorize` gets the HttpRequest."""

        def sync(request: Any, **_: object) -> object:  # noqa: ANN401
            exchange = Exchange(self._rules, request)
            return _django_response(run(_answer_django(exchange, request)), _events_of(exchange))

        return _outside_transactions(sync)

    @property
    def flask(self) -> View:
        """Is a view, as in `app.get("/sync")(endpoint.flask)`. `authorize` gets the request.

        It closes the session of Flask-SQLAlchemy after each call of `authorize`.
        """
        flask = import_module("flask")

        def sync(**_: object) -> object:
            request = flask.request._get_current_object()
            exchange = Exchange(self._rules, request)
            query = request.query_string.decode("latin-1")
            answer = run(exchange.answer(request.method, query, request.headers.get))
            body = answer.body or flask.stream_with_context(_events_of(exchange))
            return flask.Response(body, answer.status, answer.headers)

        return sync


class AsyncEndpoint:
    """Is an ASGI application, as in `app.add_route("/sync", endpoint)` of FastAPI or Starlette.

    `authorize` gets the ASGI scope, of which `Request(scope)` makes their request.
    """

    def __init__(self, rules: Rules) -> None:
        self._rules = rules

    @property
    def django(self) -> View:
        """Is an async view, as in `path("sync", endpoint.django)`. `authorize` gets the request."""

        async def sync(request: Any, **_: object) -> object:  # noqa: ANN401
            exchange = Exchange(self._rules, request)
            answer = await _answer_django(exchange, request)
            return _django_response(answer, _async_events_of(exchange))

        return _outside_transactions(sync)

    async def __call__(
        self,
        scope: Message,
        receive: Callable[[], Awaitable[Message]],
        send: Callable[[Message], Awaitable[None]],
    ) -> None:
        async def until_gone() -> None:
            while (await receive())["type"] != "http.disconnect":
                pass

        tasks = start_task(self._serve(scope, send)), start_task(until_gone())
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for task in tasks:
                task.cancel()
        with contextlib.suppress(OSError):  # The device has gone, or it does not read.
            for task in done:
                task.result()

    async def _serve(self, scope: Message, send: Callable[[Message], Awaitable[None]]) -> None:
        async def write(text: str, *, more: bool) -> None:
            async with asyncio.timeout(STALL_MAX_S):
                await send({"type": "http.response.body", "body": text.encode(), "more_body": more})

        given = {name.decode("latin-1"): it.decode("latin-1") for name, it in scope["headers"]}
        exchange = Exchange(self._rules, scope)
        query = scope["query_string"].decode("latin-1")
        answer = await exchange.answer(scope["method"], query, given.get)
        headers = [(name.encode(), it.encode()) for name, it in answer.headers.items()]
        await send({"type": "http.response.start", "status": answer.status, "headers": headers})
        while answer.body is None and (event := await exchange.next_event()):
            await write(event, more=True)
        await write(answer.body or "", more=False)


def _events_of(exchange: Exchange) -> Iterator[str]:
    while event := run(exchange.next_event()):
        yield event


async def _async_events_of(exchange: Exchange) -> AsyncIterator[str]:
    while event := await exchange.next_event():
        yield event


async def _answer_django(exchange: Exchange, request: Any) -> Answer:  # noqa: ANN401
    query = request.META.get("QUERY_STRING", "")
    return await exchange.answer(request.method, query, request.headers.get)


def _django_response(answer: Answer, events: object) -> object:
    http = import_module("django.http")
    kind = http.StreamingHttpResponse if answer.body is None else http.HttpResponse
    return kind(answer.body or events, status=answer.status, headers=answer.headers)


def _outside_transactions(view: View) -> View:
    """Under ATOMIC_REQUESTS, the request's snapshot would hide rows."""
    non_atomic = import_module("django.db.transaction").non_atomic_requests
    for alias in import_module("django.db").connections:
        view = non_atomic(alias)(view)
    return view
