import json
import os

DATABASES = json.loads(os.environ["DATABASES"])
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

INSTALLED_APPS = ["billing", "waltz.django"]
WALTZ = {"APPLY": "billing.rules.apply", "SKIP": "workers", "KEYS": "keys"}
