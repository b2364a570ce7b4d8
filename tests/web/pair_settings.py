"""The settings of `pair_shop` under Django."""

import os
from pathlib import Path

SECRET_KEY, USE_TZ, ALLOWED_HOSTS, ROOT_URLCONF = "test", True, ["*"], "pair_shop"
INSTALLED_APPS = ["coord.django"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": "shop.db",
        "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 60},
    }
}
OPTIONS = {"strict": True, "space": f"{Path(os.environ['SCRATCH']).name}/"}
TASKS = {"default": {"BACKEND": "coord.django.Backend", "QUEUES": [], "OPTIONS": OPTIONS}}
