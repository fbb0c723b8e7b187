"""For Django's own test runner."""

from datetime import timedelta
from unittest import mock

from django.conf import settings
from django.test import TestCase, override_settings

import waltz
import waltz.django
import waltz.testing
from waltz.django.testing import WaltzTestCase

from . import rules, workers
from .models import Customer


class BillingTests(WaltzTestCase):
    def setUp(self):
        # Each test subscribes the same customer, so this fails if an earlier test has left a row, an event or a key.
        self.assertEqual(list(waltz.django.client().history(0, waltz.Match(["subscribed"])).transactions), [])
        self.assertIsNotNone(rules.subscribe("p1", "ada@example.com").id)

    def test_1_erasure(self):
        self.assertEqual(Customer.objects.get().email, "ada@example.com")
        rules.erase("p1")
        self.assertFalse(Customer.objects.exists())

    def test_2_timers_and_schedules(self):
        self.log.run_jobs()
        self.assertTrue(Customer.objects.get().is_on_trial)
        self.log.run_jobs(after=timedelta(days=2))
        self.assertFalse(Customer.objects.get().is_on_trial)
        # A day may also end during the test.
        self.assertIn(Customer.objects.get().invoices, (2, 3))

    def test_3_a_failed_job_is_reported(self):
        waltz.django.client().append(0, "", event="export-requested")
        with mock.patch("billing.provider.call", side_effect=OSError("down")), self.assertLogs("waltz"):
            self.assertRaisesRegex(waltz.Refused, "OSError: down", self.log.run_jobs)

    def test_4_another_setting_keeps_the_log_of_the_test(self):
        with override_settings(WALTZ=settings.WALTZ | {"APPLY": rules.apply, "CLIENT": {"log": "production"}}):
            self.assertEqual(len(waltz.django.client().history(0, waltz.Match(["subscribed"])).transactions), 1)

    def test_5_submit_or_find_returns_the_new_or_the_earlier_id(self):
        id = waltz.django.submit_or_find(0, lambda decision: decision.append("p1", event="trial-ended"))
        self.assertEqual(waltz.django.submit_or_find(0, lambda _: id), id)
        self.assertRaisesRegex(ValueError, "neither", waltz.django.submit_or_find, 0, lambda _: None)

    def test_6_the_log_has_one_partition(self):
        self.assertEqual(waltz.django.client().partitions, 1)


class TestsInATransaction(TestCase):
    def test_a_handler_can_be_called_directly(self):
        with waltz.bypass_log():
            Customer.objects.create(id="p1")
        job = waltz.testing.job(key="p1")
        workers.end_trial(job)
        ended = waltz.Draft("p1", event="trial-ended", write_locks=[waltz.Lock("customer", "p1")])
        self.assertEqual(waltz.testing.appended(job), [ended])

    def test_the_log_is_refused(self):
        for call in lambda: rules.subscribe("p1", ""), waltz.django.client:
            self.assertRaisesRegex(waltz.DatabaseError, "WaltzTestCase", call)
