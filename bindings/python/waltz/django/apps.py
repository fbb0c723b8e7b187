"""The configuration of the Django app."""

from django.apps import AppConfig


class WaltzConfig(AppConfig):
    name = "waltz.django"
    label = "waltz"
    verbose_name = "Waltz"
