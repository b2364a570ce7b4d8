# Adds the web server to coord's deploy/compose.yaml. docs/guide/web.md has the commands.
services:
  worker:
    environment: &database
      FLASK_SQLALCHEMY_DATABASE_URI: sqlite:////home/coord/exports.db
  web:
    image: ${APP_IMAGE:?}
    pull_policy: never
    restart: unless-stopped
    entrypoint: [sh, -ec, "flask create-tables; exec gunicorn --bind 0.0.0.0:8000 --threads 8 wsgi:web"]
    healthcheck: {disable: true}
    working_dir: /srv/app
    ports: ["127.0.0.1:8000:8000"]
    environment:
      <<: *database
      COORD_ENDPOINTS: /secrets/app/app.conn
      FLASK_SECRET_KEY: ${FLASK_SECRET_KEY:?}
    volumes: ["${APP_DIR:?}:/srv/app:ro", app-secrets:/secrets/app:ro, worker-home:/home/coord]
    depends_on:
      member: {condition: service_healthy}
