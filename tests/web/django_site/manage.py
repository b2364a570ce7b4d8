"""A Django project for the tests of coord's backend; `python manage.py test` runs its cases."""

import os
import sys

from django.core.management import execute_from_command_line

sys.prepared_by_manage = True
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
execute_from_command_line(sys.argv)
