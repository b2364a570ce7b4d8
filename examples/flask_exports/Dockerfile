# Run `docker compose build set-up` first. It builds the image `coord` from your checkout.
FROM coord
USER root
RUN pip install --no-cache-dir flask flask-sqlalchemy gunicorn
USER 999:999
