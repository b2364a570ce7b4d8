"""The shop's background tasks."""

from coord.django import job_options
from shop.models import Order

try:
    from django.tasks import task
except ImportError:  # before Django 6
    from django_tasks import task


@task
@job_options(max_attempts=5)
def ship(order):
    Order.objects.filter(id=order).update(state="shipped")
