#!/usr/bin/env bash
# Runs a member, a worker and your web server in one container that has a volume.
#
#   VOLUME=/data COORD_APP=wsgi bash start.sh gunicorn wsgi:web
#   VOLUME=/data bash start.sh      only the member
#
# docs/guide/hosted.md explains the setup.
set -u
if [ ! -d "${VOLUME:?set it to the mount path of the volume}" ]; then
    echo "start.sh: $VOLUME does not exist; mount a persistent volume there" >&2
    exit 2
fi
clients=${COORD_SERVE_LISTEN_CLIENT:-tcp://127.0.0.1:7412}
peers=${COORD_SERVE_LISTEN_PEER:-tcp://127.0.0.1:7411}
member=(
    coord serve --name n1 --data-dir "$VOLUME/coord" --affinity none
    --listen-client "$clients" --listen-peer "$peers" --initial-cluster "n1=$peers"
)
if [ $# = 0 ]; then
    exec "${member[@]}"
fi

stop() {
    trap '' TERM INT
    # The member stops last, so that the worker can store the results of its running jobs.
    kill "$worker_pid" "$web_pid" 2>/dev/null
    wait "$worker_pid" "$web_pid" 2>/dev/null
    kill "$member_pid" 2>/dev/null
    wait
    exit "$1"
}

export COORD_ENDPOINTS=tcp://127.0.0.1:${clients##*:}
"${member[@]}" &
member_pid=$!
coord worker start --queues '*' --grace "${COORD_WORKER_GRACE:-20}" \
    --processes "${COORD_WORKER_PROCESSES:-auto}" &
worker_pid=$!
"$@" &
web_pid=$!

trap 'stop 0' TERM INT
# If one of the three exits, fail, so that the platform restarts the container.
wait -n
stop 1
