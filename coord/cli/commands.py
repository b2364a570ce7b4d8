"""The table of all commands: what people do with them, where they are, and one line about each.

`coord --help` prints it without importing any command.
"""

GROUPS: dict[str, dict[str, tuple[str, str]]] = {
    "Run jobs": {
        "dev": ("dev:dev", "Run a reloading worker and the console, for development."),
        "worker": ("jobs.workers.worker:worker", "Start, list, drain and stop workers."),
        "job": ("jobs.job:job", "Submit, inspect, wait for, cancel and retry jobs."),
        "queue": ("jobs.queues.queue:queue", "Inspect, pause and clear queues of jobs."),
        "schedule": ("jobs.schedules.schedule:schedule", "Run jobs at set times."),
        "errors": ("jobs.health.errors:errors", "Count dead and retrying jobs by their error."),
        "console": ("jobs.console:console", "Serve the web console."),
        "doctor": ("jobs.health.doctor:doctor", "Find problems and suggest fixes."),
    },
    "Advanced job features": {
        "pipeline": (
            "jobs.pipelines.pipeline:pipeline",
            "Run stages of jobs that wait for each other.",
        ),
        "gate": ("jobs.queues.gate:gate", "Keep a queue closed until a condition is met."),
        "limit": (
            "jobs.queues.limit:limit",
            "Limit how many jobs run at once or start per period.",
        ),
        "build": ("jobs.build:build", "Show, rebuild, roll back and delete builds."),
        "quota": ("jobs.queues.quota:quota", "Limit how many jobs a queue or a space holds."),
        "apply": (
            "jobs.declarations.apply:apply",
            "Apply declared schedules, gates, limits and quotas.",
        ),
        "diff": ("jobs.declarations.apply:diff", "Show what `apply` would change."),
        "export": (
            "jobs.declarations.apply:export",
            "Export schedules, gates, limits and quotas.",
        ),
        "subscription": (
            "jobs.declarations.subscription:subscription",
            "List and remove event handlers.",
        ),
        "outbox": ("jobs.outbox:outbox", "Enqueue jobs from a database's outbox table."),
        "celery": ("celery:celery", "Show the queues and tasks of Celery applications."),
    },
    "Monitor and diagnose": {
        "acknowledge": ("jobs.health.acknowledge:acknowledge", "Mark a problem as known."),
        "activity": ("jobs.health.activity:activity", "List who has changed what."),
        "alerts": ("jobs.health.alerts:alerts", "Send a message when a problem begins or ends."),
        "top": ("jobs.health.top:top", "Follow members, queues and workers in the terminal."),
        "status": ("nodes.status:status", "Show the state of every member."),
        "health": ("nodes.health:health", "Check the health of members, for probes."),
        "bench": ("benchmark.bench:bench", "Measure a cluster under load."),
        "version": ("version:version", "Print the installed version."),
    },
    "Run a cluster": {
        "up": ("nodes.up:up", "Run a local cluster, for development."),
        "server": ("servers.server:server", "Prepare a secure server, and connect programs to it."),
        "serve": ("nodes.serve:serve", "Run one member."),
        "embedded": (
            "backups.embedded:embedded",
            "Show or stop the embedded store of this machine.",
        ),
        "gateway": ("nodes.gateway:gateway", "Serve the etcd v3 API."),
        "proxy": ("nodes.proxy:proxy", "Give local clients one address for the cluster."),
        "demo": ("demo.command:demo", "Run a demonstration on its own cluster."),
    },
    "Maintain a cluster": {
        "member": ("members.member:member", "List, add, move, replace and remove members."),
        "transfer-leader": (
            "nodes.transfer_leader:transfer_leader",
            "Make another member the leader.",
        ),
        "snapshot": ("backups.snapshot:snapshot", "Back up the store, and restore it."),
        "backup": ("backups.backup:backup", "Keep a continuous backup, and copy keys out of it."),
        "compact": ("keys.compact:compact", "Delete old history."),
    },
    "Control access": {
        "auth": ("security.auth:auth", "Enable or disable authentication."),
        "token": ("security.named_tokens:token", "Manage tokens for programs."),
        "user": ("security.user:user", "Manage users and their roles."),
        "role": ("security.role:role", "Manage roles and their permissions."),
        "cert": ("security.cert:cert", "Create and renew TLS certificates."),
    },
    "Read and write keys": {
        "get": ("keys.get:get", "Read keys."),
        "put": ("keys.put:put", "Write a key."),
        "del": ("keys.delete:delete", "Delete keys."),
        "txn": ("keys.txn:txn", "Run several operations in one transaction."),
        "watch": ("keys.watch:watch", "Print changes as they happen."),
        "lease": ("keys.lease:lease", "Grant, renew and revoke leases."),
    },
    "Coordinate programs": {
        "lock": ("recipes.lock:lock", "Hold a lock while a command runs."),
        "elect": ("recipes.elect:elect", "Run a command as the leader, or show the leader."),
        "items": ("recipes.items:items", "Put and take the items of a plain queue."),
        "config": (
            "recipes.config:config",
            "Read, change and follow the settings of an application.",
        ),
        "service": ("recipes.service:service", "Register, list and drain service instances."),
        "progress": ("recipes.progress:progress", "Show the progress of tasks."),
    },
}
"""For each heading, the commands by name: `module:attribute` inside `coord.cli`, and the line."""

COMMANDS: dict[str, str] = {
    name: f"coord.cli.{place}" for group in GROUPS.values() for name, (place, _) in group.items()
}
