# One server with TLS and login: a member, workers, the console and a continuous backup.
#
#     APP=shop APP_DIR=/srv/app docker compose -f deploy/compose.yaml up -d
#
# To get alerts, also set COORD_ALERTS_TO to the URL of a webhook, mail server or chat service.
# deploy/README.md says how to log in, connect your programs, and restore the backup.
name: coord

x-service: &service
  image: coord
  # The `set-up` service builds this image. Never pull it: in a registry, this name is not coord's.
  pull_policy: never
  restart: unless-stopped
  # Otherwise coord is process 1, for which Linux drops a TERM that arrives while it starts.
  init: true
  # The image's health check only works for members.
  healthcheck: {disable: true}
  depends_on:
    member: {condition: service_healthy}

services:
  # Runs before every start, and only adds what is missing. Each service gets a volume with just the
  # secrets that it needs, so no job can read the key of the member or the password of root.
  set-up:
    image: coord
    build: {context: .., dockerfile: deploy/Containerfile}
    pull_policy: never
    user: root
    healthcheck: {disable: true}
    environment:
      COORD_ROOT: /server
      COORD_ALERTS_TO: ${COORD_ALERTS_TO:-}
    entrypoint: [sh, -ec]
    command:
      - |
        coord server set-up --host member
        cd /server/etc/coord
        coord cert renew --dir tls
        cp worker.conn /secrets/worker/
        cp app.conn /secrets/app/
        cp backup.conn /secrets/backup/
        if [ -e coord-alerts.conn ]; then cp coord-alerts.conn /secrets/alerts/; fi
        cp page.conn tls/console.crt tls/console.key /secrets/console/
        chown -R 999:999 tls/member.key /server/var /backup /home/coord /alerts-state \
            /secrets/worker /secrets/app /secrets/backup /secrets/console /secrets/alerts
    volumes:
      - server:/server
      - backup:/backup
      - worker-home:/home/coord
      - alerts-state:/alerts-state
      - worker-secrets:/secrets/worker
      - app-secrets:/secrets/app
      - backup-secrets:/secrets/backup
      - console-secrets:/secrets/console
      - alerts-secrets:/secrets/alerts

  member:
    image: coord
    pull_policy: never
    restart: unless-stopped
    init: true
    command: [--config, /server/etc/coord/n1.toml, --name, n1, --data-dir, /server/var/lib/coord/n1]
    environment:
      COORD_ROOT: /server
    healthcheck: {interval: 5s, start_period: 2m}
    volumes: [server:/server]
    depends_on:
      set-up: {condition: service_completed_successfully}

  worker:
    <<: *service
    # If your jobs need other packages, build an image FROM coord that has them, or pull it yourself.
    image: ${APP_IMAGE:-coord}
    entrypoint: [coord, worker, start, --app, "${APP:?name the module of your App}", --queues, "*", --grace, "60", --preload]
    # SIGTERM goes only to the worker. After --grace, it waits this long for jobs that cannot be restarted.
    stop_grace_period: 3600s
    working_dir: /srv/app
    environment:
      COORD_ENDPOINTS: /secrets/worker/worker.conn
      HOME: /home/coord
      PWD: /srv/app
      STATE_DIRECTORY: /home/coord
    volumes:
      - worker-home:/home/coord
      - ${APP_DIR:?name the folder of your application}:/srv/app:ro
      - worker-secrets:/secrets/worker:ro
    deploy: {replicas: 2}

  console:
    <<: *service
    entrypoint: [coord, console, --listen, "0.0.0.0:7480", --allow-remote, --name, localhost,
                 --cert-file, /secrets/console/console.crt, --key-file, /secrets/console/console.key]
    environment:
      COORD_ENDPOINTS: /secrets/console/page.conn
    ports: ["127.0.0.1:7480:7480"]
    volumes: [console-secrets:/secrets/console:ro]

  alerts:
    <<: *service
    entrypoint: [coord, alerts]
    environment:
      COORD_ENDPOINTS: /secrets/alerts/coord-alerts.conn
      COORD_ALERTS_TO: ${COORD_ALERTS_TO:-}
      COORD_ALERTS_HEARTBEAT: ${COORD_ALERTS_HEARTBEAT:-}
      COORD_ALERTS_CONSOLE_URL: ${COORD_ALERTS_CONSOLE_URL:-https://localhost:7480}
      COORD_ALERTS_STATE_DIR: /alerts-state
    volumes: [alerts-secrets:/secrets/alerts:ro, alerts-state:/alerts-state]
    # One container if COORD_ALERTS_TO is set, otherwise none.
    deploy: {replicas: "0${COORD_ALERTS_TO:+1}"}
    # It must also run when the member does not start.
    depends_on:
      set-up: {condition: service_completed_successfully}

  backup:
    <<: *service
    entrypoint: [coord, backup, follow, /backup]
    environment:
      COORD_ENDPOINTS: /secrets/backup/backup.conn
    volumes: [backup-secrets:/secrets/backup:ro, backup:/backup]

  # `coord doctor` reports a verification that failed or is overdue.
  daily-check:
    <<: *service
    entrypoint: [sh, -c]
    command: ["while sleep 600; do coord backup verify /backup --publish; sleep 85800; done"]
    environment:
      COORD_ENDPOINTS: /secrets/backup/backup.conn
    volumes: [backup-secrets:/secrets/backup:ro, backup:/backup]

  # Runs as root, because only root can read the CA key. Services reload the new files automatically.
  renewal:
    <<: *service
    user: root
    network_mode: none
    entrypoint: [sh, -ec]
    command:
      - |
        while sleep 600; do
            coord cert renew --dir /server/etc/coord/tls
            cp /server/etc/coord/tls/console.crt /secrets/console/new.crt
            mv /secrets/console/new.crt /secrets/console/console.crt
            sleep 85800
        done
    volumes: [server:/server, console-secrets:/secrets/console]

volumes:
  server:
  worker-home:
  alerts-state:
  backup:
  worker-secrets:
  app-secrets:
  backup-secrets:
  console-secrets:
  alerts-secrets:
