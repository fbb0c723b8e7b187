"""Sends mail through a provider's HTTP interface."""

import json
from urllib.request import Request, urlopen

from django.conf import settings


def send(to: str, text: str, *, idempotency_key: str) -> None:
    """A job can run twice, so the provider has to ignore a repeated key."""
    body = json.dumps({"to": to, "text": text}).encode()
    headers = {"Idempotency-Key": idempotency_key, "Content-Type": "application/json"}
    urlopen(Request(settings.MAIL_URL, body, headers), timeout=20).close()
