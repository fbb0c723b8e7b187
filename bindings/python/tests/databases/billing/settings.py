import json
import os

DATABASES = json.loads(os.environ["DATABASES"])
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

INSTALLED_APPS = ["billing", "waltz.django"]
WALTZ = {
    "APPLY": "billing.rules.apply",
    "EVENTS": [
        "subscribed",
        "trial-ended",
        "billed",
        "viewed:ignored",
        "exported:ignored",
        "export-requested:ignored",
        "waltz-erased",
    ],
    "OWNED_MODELS": ["billing"],
    "KEYS": "keys",
}
