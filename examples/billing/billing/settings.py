"""The configuration. The nodes' addresses come from the variable `WALTZ_CLIENT_SERVER`."""

import os
from datetime import timedelta

TRIAL = timedelta(seconds=int(os.environ.get("BILLING_TRIAL_SECONDS", 14 * 86400)))
PERIOD = timedelta(seconds=int(os.environ.get("BILLING_PERIOD_SECONDS", 30 * 86400)))
MAIL_URL = os.environ.get("BILLING_MAIL_URL", "http://localhost:8025/mails")

ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
MIDDLEWARE = ["billing.errors.ErrorResponses"]
ROOT_URLCONF = "billing.views"
TIME_ZONE = "UTC"
USE_TZ = True
LOGGING = {
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["stderr"]},
    "loggers": {"django.request": {"level": "ERROR"}},
}


def connection(name: str) -> dict[str, object]:
    """PostgreSQL's address and user come from libpq's variables, such as `PGHOST`."""
    if os.environ.get("BILLING_POSTGRES"):
        return {"ENGINE": "django.db.backends.postgresql", "NAME": name, "CONN_MAX_AGE": 60, "CONN_HEALTH_CHECKS": True}
    file = f"{name}.sqlite3"
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": file, "TEST": {"NAME": f"test_{file}"}}


DATABASES = {"default": connection("billing")}

# Plumbing

INSTALLED_APPS = ["billing", "waltz.django"]
# The log can't rebuild the subscribers' keys, so they have a database of their own.
DATABASES["keys"] = connection("billing_keys")
APPLY = {
    "subscribed": "billing.rules.apply_subscription",
    "activated": "billing.rules.apply_activation",
    "cancelled": "billing.rules.apply_cancellation",
    **dict.fromkeys(["notified", "invoiced", "paid"], "billing.rules.book"),
    "waltz-erased": "billing.rules.apply_erasure",
}
WALTZ = {
    "APPLY": APPLY,
    "EVENTS": ["billed:ignored"],
    "OWNED_MODELS": ["billing"],
    "KEYS": "keys",
    "CLIENT": {"log": "billing"},
}
