"""A shop built with Django. Run each line below in its own terminal, in this folder.

python manage.py migrate && python manage.py runserver
python manage.py coord_worker

It needs coord's extras `django` and `opentelemetry`, and the package opentelemetry-sdk.
"""

import os
import sys

from django.core.management import execute_from_command_line

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
execute_from_command_line(sys.argv)
