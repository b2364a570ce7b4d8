"""A coord cluster as Celery's message broker, result backend and scheduler of periodic tasks.

    broker_url = "coord://10.0.0.1:7412;coord://10.0.0.2:7412"
    result_backend = broker_url

Celery discovers these automatically if coord is installed. A program that uses kombu without Celery
must import `coord.celery.registration` first, because kombu does not search for transports.
"""

from coord.public_names import public_dir
lazy from coord.celery.batch import together

__all__ = ["together"]
__dir__ = public_dir(__name__)
