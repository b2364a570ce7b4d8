"""A shop on Django. In this folder, each in a terminal of its own.

python manage.py migrate && python manage.py runserver
python manage.py coord_worker
"""

import os
import sys

from django.core.management import execute_from_command_line

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
execute_from_command_line(sys.argv)
