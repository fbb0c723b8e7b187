import json
import os

RELEASE = os.environ["RELEASE"]
DATABASES = json.loads(os.environ["DATABASES"])
SECRET_KEY = "test"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = "bank.views"
INSTALLED_APPS = ["bank"] if RELEASE == "plain" else ["bank", "waltz.django"]
LOGGING = {"version": 1, "handlers": {"all": {"class": "logging.StreamHandler"}}, "root": {"handlers": ["all"]}}

if RELEASE in ("paused", "v1"):
    WALTZ = {
        "APPLY": "bank.v1.apply",
        "EVENTS": ["opened", "changed", "registered", "ordered", "waltz-erased"],
        "OWNED_MODELS": ["bank.Account", "bank.Customer", "bank.Order"],
        "KEYS": "keys",
        "SKIP_IMPORTS": ["accounts-1", "shop-1"],
    }
elif RELEASE == "v2":
    WALTZ = {
        "APPLY": "bank.v2.apply",
        "EVENTS": ["opened", "changed"],
        "OWNED_MODELS": ["bank.Line"],
        "GENERATED_COLUMNS": ["bank_line.id"],
        "MARKS": "marks_v2",
    }
