"""Each test has its own log in this process, and moves that log's clock instead of sleeping."""

from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any
from unittest import mock

from billing.models import Entry
from django.conf import settings
from django.db import connections

import waltz.django
from waltz.django.testing import WaltzTestCase

SUBSCRIPTION = "/accounts/acme/subscriptions/s1"
ADA = {"cents": 900, "subscriber": "p1", "email": "ada@example.com"}


class BillingTests(WaltzTestCase):
    def setUp(self) -> None:
        patch = mock.patch("billing.mail.send")
        self.send_mail = patch.start()
        self.addCleanup(patch.stop)
        self.subscribed = self.put(SUBSCRIPTION, ADA).json()

    def put(self, path: str, body: object) -> Any:
        return self.client.put(path, body, content_type="application/json")

    def due(self) -> int:
        return int(self.client.get("/accounts/acme").json()["cents"])

    def test_the_end_of_the_trial_is_mailed_once(self) -> None:
        self.log.run_jobs(after=settings.TRIAL - timedelta(hours=1))
        self.send_mail.assert_not_called()
        self.log.run_jobs(after=timedelta(hours=1))
        self.send_mail.assert_called_once_with("ada@example.com", mock.ANY, idempotency_key=mock.ANY)

    def test_each_period_is_invoiced_from_the_trial_to_the_cancellation(self) -> None:
        self.log.run_jobs(after=settings.TRIAL)
        self.assertEqual(self.due(), 0)
        self.log.run_jobs(after=2 * settings.PERIOD)
        self.assertEqual(self.due(), 1800)
        self.client.delete(SUBSCRIPTION)
        self.log.run_jobs(after=settings.PERIOD)
        self.assertEqual(self.due(), 1800)

    def test_a_cancelled_trial_does_not_end(self) -> None:
        self.assertEqual(self.client.delete(SUBSCRIPTION).status_code, 200)
        self.log.run_jobs(after=settings.TRIAL)
        self.assertFalse(Entry.objects.filter(event="activated").exists())

    def test_an_account_pays_at_most_what_it_owes(self) -> None:
        self.log.run_jobs(after=settings.TRIAL)
        self.log.run_jobs(after=settings.PERIOD)
        self.assertEqual(self.put("/accounts/acme/payments/m1", {"cents": 600}).status_code, 200)
        self.assertEqual(self.put("/accounts/acme/payments/m2", {"cents": 600}).status_code, 409)
        self.assertEqual(self.due(), 300)

    def test_concurrent_payments_do_not_exceed_the_debt(self) -> None:
        def pay(number: int) -> int:
            try:
                path = f"/accounts/acme/payments/m{number}"
                return int(self.client_class().put(path, {"cents": 300}, content_type="application/json").status_code)
            finally:
                connections.close_all()

        self.log.run_jobs(after=settings.TRIAL)
        self.log.run_jobs(after=settings.PERIOD)
        with ThreadPoolExecutor(5) as callers:
            self.assertEqual(sorted(callers.map(pay, range(5))), [200, 200, 200, 409, 409])

    def test_the_events_of_others_are_ignored(self) -> None:
        with waltz.connect(self.log.cluster) as other:
            other.append(0, b"\xff", event="parking.paid", timeout=10)
        self.assertEqual(self.client.delete(SUBSCRIPTION).status_code, 200)

    def test_an_erased_subscriber_has_no_address_and_gets_no_mail(self) -> None:
        self.assertEqual(Entry.objects.get().email, "ada@example.com")
        self.assertEqual(self.client.delete("/subscribers/p1").status_code, 204)
        self.assertEqual(Entry.objects.get().email, "")
        self.log.run_jobs(after=settings.TRIAL)
        self.send_mail.assert_not_called()
        self.assertEqual(self.put("/accounts/acme/subscriptions/s2", ADA).status_code, 410)

    def test_only_the_same_request_can_be_repeated(self) -> None:
        self.assertEqual(self.put(SUBSCRIPTION, ADA).json(), self.subscribed)
        self.assertEqual(self.put(SUBSCRIPTION, ADA | {"cents": 1}).status_code, 422)

    def test_invalid_requests_are_rejected(self) -> None:
        for body in "{", [1], ADA | {"cents": 0}, ADA | {"subscriber": "\0"}, ADA | {"email": "ada"}:
            self.assertEqual(self.put("/accounts/acme/subscriptions/s2", body).status_code, 400, body)
