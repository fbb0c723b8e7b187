"""A stand-in for the payment provider. Run this module to serve it on port 8001.

The card `declined` is refused. `broken` is charged, but every answer is an error. With `flaky`, only the first one is.
"""

import json
import threading
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Provider(ThreadingHTTPServer):
    def __init__(self, port: int = 0) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self._lock = threading.Lock()
        self._charges: dict[str, tuple[str, Decimal]] = {}
        self._voided: set[str] = set()

    def charges(self) -> list[tuple[str, Decimal]]:
        """The order and the amount of each charge that is not voided."""
        with self._lock:
            return sorted(charge for key, charge in self._charges.items() if key not in self._voided)

    def answer(self, path: str, key: str, body: dict[str, str]) -> int:
        with self._lock:
            if path == "/void":
                self._voided.add(key)
                return 200
            if body["card"] == "declined" or key in self._voided:
                return 402
            is_new = key not in self._charges
            self._charges[key] = body["order"], Decimal(body["amount"])
            return 500 if body["card"] == "broken" or (body["card"] == "flaky" and is_new) else 200


class Handler(BaseHTTPRequestHandler):
    server: Provider

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response_only(self.server.answer(self.path, self.headers["Idempotency-Key"], body))
        self.end_headers()


if __name__ == "__main__":
    Provider(8001).serve_forever()
