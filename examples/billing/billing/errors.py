"""Turns exceptions into responses."""

from django.db import InterfaceError, OperationalError
from django.http import HttpRequest, JsonResponse
from django.utils.deprecation import MiddlewareMixin

import waltz


class Rejected(Exception):
    """The request breaks a rule, and nothing was recorded."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class ErrorResponses(MiddlewareMixin):
    def process_exception(self, _request: HttpRequest, error: Exception) -> JsonResponse | None:
        if isinstance(error, Rejected):
            return JsonResponse({"detail": str(error)}, status=error.status)
        # Plumbing
        if isinstance(error, waltz.WaltzError | OperationalError | InterfaceError):
            return JsonResponse({"detail": str(error)}, status=503)
        return None
