"""The admin, and a view that enqueues."""

from django.contrib import admin
from django.db import transaction
from django.http import HttpResponse
from django.urls import path
from shop import tasks


@transaction.atomic
def order(request):
    tasks.echo.enqueue("ordered")
    with transaction.atomic():
        tasks.echo.enqueue("never")
        transaction.set_rollback(True)
    return HttpResponse()


urlpatterns = [path("admin/", admin.site.urls), path("order/", order)]
