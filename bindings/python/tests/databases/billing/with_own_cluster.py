"""Plain `TestCase` tests that bring their own cluster. Each needs a new process and test database."""

import importlib

from django.test import TestCase, override_settings

import waltz.django
import waltz.testing


class Tests(TestCase):
    def append(self, **setting: object) -> None:
        applied: list[waltz.Transaction] = []
        with (
            waltz.testing.TestCluster() as cluster,
            override_settings(WALTZ={"APPLY": applied.append, "CLIENT": {"server": cluster}, **setting}),
        ):
            waltz.django.client().append(0, "a")
            waltz.django.client().flush()
            self.assertRaisesRegex(waltz.DatabaseError, "WaltzTestCase", waltz.django.submit, 0, print)
        self.assertEqual([transaction.data for transaction in applied], [b"a"])

    def test_without_waltzs_test_tools(self) -> None:
        self.append()

    def test_with_the_setting(self) -> None:
        importlib.import_module("waltz.django.testing")
        self.assertRaisesRegex(waltz.DatabaseError, "CLIENT_IN_TESTCASE", self.append)
        self.append(CLIENT_IN_TESTCASE=True)
