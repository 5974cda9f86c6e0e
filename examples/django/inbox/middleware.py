import logging

from django.core.exceptions import ValidationError
from django.db import OperationalError, connection
from django.http import HttpRequest, JsonResponse
from django.utils.deprecation import MiddlewareMixin

import seqsvr

RETRY = {"Retry-After": "1"}
log = logging.getLogger(__name__)


class SeqErrorMiddleware(MiddlewareMixin):
    """Also sees the LateError of a request's commit, which comes after the view has returned."""

    def process_exception(self, request: HttpRequest, error: Exception) -> JsonResponse | None:
        if isinstance(error, ValidationError):
            return JsonResponse({"detail": " ".join(error.messages)}, status=422)
        if isinstance(error, OperationalError):  # A timeout or an outage.
            log.warning("the database failed: %s", error)
            connection.pool.check()  # Otherwise each dead connection would fail another request.
            return JsonResponse({"detail": "the database failed"}, status=503, headers=RETRY)
        if not isinstance(error, seqsvr.SeqError):
            return None
        body = {"code": error.code, "detail": str(error)}
        if error.code == "INVALID_ARGUMENT":
            log.error("the service has a bug", exc_info=error)
            return JsonResponse(body, status=500)
        return JsonResponse(body, status=503, headers=RETRY)
