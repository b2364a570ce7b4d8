"""For type checkers; written by `make api` from the list in `__init__.py`."""

from coord.django.backend import Backend as Backend
from coord.django.backend import call_of as call_of
from coord.django.backend import get_app as get_app
from coord.django.backend import job_id_of as job_id_of
from coord.django.options import job_options as job_options
from coord.django.schedules import periodic as periodic
from coord.django.transactions import create_outbox as create_outbox
from coord.django.transactions import enqueue_in_transaction as enqueue_in_transaction
from coord.django.transactions import enqueue_on_commit as enqueue_on_commit
