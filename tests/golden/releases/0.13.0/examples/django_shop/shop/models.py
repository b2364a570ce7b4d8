"""The shop's database models."""

from django.db import models


class Order(models.Model):
    """An order for one item."""

    item = models.TextField()
    state = models.TextField(default="ordered")
