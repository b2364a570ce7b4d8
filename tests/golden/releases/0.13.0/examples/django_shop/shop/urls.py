"""The shop's only view, and its URL."""

from django.db import transaction
from django.shortcuts import redirect, render
from django.urls import path
from opentelemetry import trace

from shop.models import Order
from shop.tasks import ship


def orders(request):
    if request.method != "POST":
        return render(request, "orders.html", {"orders": Order.objects.all()})
    with trace.get_tracer("shop").start_as_current_span("order"), transaction.atomic():
        order = Order.objects.create(item=request.POST["item"])
        ship.enqueue(order.id)  # both are stored, or neither
    return redirect("/")


urlpatterns = [path("", orders)]
