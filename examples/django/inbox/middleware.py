from django.http import HttpRequest, JsonResponse
from django.utils.deprecation import MiddlewareMixin

import seqsvr

STATUSES = {"INVALID_ARGUMENT": 400, "OUT_OF_RANGE": 409}


class SeqErrorMiddleware(MiddlewareMixin):
    """Also sees the LateError of a request's commit, which comes after the view has returned."""

    def process_exception(self, request: HttpRequest, error: Exception) -> JsonResponse | None:
        if not isinstance(error, seqsvr.SeqError):
            return None
        status = STATUSES.get(error.code, 503)
        return JsonResponse({"code": error.code, "detail": str(error)}, status=status)
