"""`-A coord.django.checked:ALIAS`, which service files of 0.11.0 have; the same as `backends`."""

from coord.django.backends import __getattr__ as __getattr__
