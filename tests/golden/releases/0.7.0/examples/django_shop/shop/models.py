"""What the shop keeps."""

from django.db import models


class Order(models.Model):
    """One item that somebody wants."""

    item = models.TextField()
    state = models.TextField(default="ordered")
