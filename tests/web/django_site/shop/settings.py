"""Two databases, and a backend whose cluster and space are those of the environment."""

import os
from pathlib import Path

SCRATCH = Path(os.environ["SCRATCH"])
SECRET_KEY, DEBUG, ROOT_URLCONF, STATIC_URL = "test", True, "shop.urls", "static/"
CONTRIB = ("admin", "auth", "contenttypes", "messages", "sessions")
INSTALLED_APPS = ["coord.django", "shop.apps.Shop", *(f"django.contrib.{each}" for each in CONTRIB)]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
PROCESSORS = [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": PROCESSORS},
    }
]
DATABASES = {
    alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": SCRATCH / alias}
    for alias in ("default", "b")
}
if port := os.environ.get("POSTGRES_PORT"):
    DATABASES["default"] = {
        "ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "test",
        "HOST": "127.0.0.1", "PORT": port, "CONN_MAX_AGE": None,
    }  # fmt: skip
if os.environ.get("POOL"):
    DATABASES["default"] |= {"CONN_MAX_AGE": 0, "OPTIONS": {"pool": True}}
TASKS = {
    "default": {
        "BACKEND": "coord.django.Backend",
        "QUEUES": os.environ.get("QUEUES", "default mail").split(),
        "OPTIONS": {"space": f"{SCRATCH.name}/", "enqueue": os.environ.get("ENQUEUE", "immediate")},
    }
}
