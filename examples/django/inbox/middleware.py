import logging

from django.core.exceptions import ValidationError
from django.db import OperationalError, connection
from django.http import HttpRequest, HttpResponseBase, JsonResponse
from django.utils.deprecation import MiddlewareMixin

import seqsvr

RETRY = {"Retry-After": "1"}
log = logging.getLogger(__name__)


class NoStoreMiddleware(MiddlewareMixin):
    def process_response(self, request: HttpRequest, answer: HttpResponseBase) -> HttpResponseBase:
        answer["Cache-Control"] = "no-store"
        return answer


class SeqErrorMiddleware(MiddlewareMixin):
    """Also sees the LateError of a request's commit, which comes after the view has returned."""

    def process_exception(self, request: HttpRequest, error: Exception) -> JsonResponse | None:
        if isinstance(error, ValidationError):
            return JsonResponse({"detail": " ".join(error.messages)}, status=422)
        if isinstance(error, OperationalError):  # A timeout, an outage, or the mark's rejection.
            log.warning("the database failed: %s", error)
            connection.pool.check()  # Otherwise each dead connection would fail another request.
            return JsonResponse({"detail": "the database failed"}, status=503, headers=RETRY)
        if not isinstance(error, seqsvr.SeqError):
            return None
        body = {"code": error.code, "detail": str(error)}
        if error.argument:
            return JsonResponse(body, status=409 if error.code == "OUT_OF_RANGE" else 400)
        if error.code == "INVALID_ARGUMENT":
            log.error("the service has a bug", exc_info=error)
            return JsonResponse(body, status=500)
        return JsonResponse(body, status=503, headers=RETRY)
