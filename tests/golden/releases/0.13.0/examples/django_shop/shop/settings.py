"""Demo settings. coord connects to COORD_ENDPOINTS if set, otherwise to the embedded store."""

from pathlib import Path

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor

INSTALLED_APPS = ["coord.django", "shop"]
TASKS = {
    "default": {
        "BACKEND": "coord.django.Backend",
        "QUEUES": [],  # any queue; Django's default is only "default"
        "OPTIONS": {
            "space": "django-shop/",
            "hooks": ["coord.integrations.opentelemetry.OpenTelemetry"],
        },
    }
}

DEBUG = True
SECRET_KEY = "only for this example"
ROOT_URLCONF = "shop.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": Path(__file__).parents[1] / "shop.db",
    }
}

# Prints each span with its trace. A real shop would export them to its collector.
spans = ConsoleSpanExporter(
    formatter=lambda span: f"span {span.context.trace_id:032x} {span.name}\n"
)
trace.set_tracer_provider(TracerProvider())
trace.get_tracer_provider().add_span_processor(SimpleSpanProcessor(spans))
