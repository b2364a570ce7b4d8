"""How each program in benchmarks/ is run at a tiny size, or why it is not."""

import attrs


@attrs.frozen
class Run:
    """One short run of a benchmark."""

    command: str
    """The module and its arguments. PORT is a free base port, and CHECKOUT this checkout."""
    prints: str
    """A pattern that its output must contain; # is a figure, and a space any white space."""
    constants: dict[str, object] = attrs.Factory(dict)
    """Smaller values for the sizes and waits that have no option."""
    needs: tuple[str, ...] = ()
    """Programs, and with "import " before them packages."""
    judges_speed: bool = False
    """Whether it exits with 1 on a slow machine."""

    @property
    def module(self) -> str:
        return self.command.split()[0]


ETCD = ("etcd", "etcdctl", "go")
CELERY = ("import celery",)
BROWSER = ("chromium", "chromedriver")
ONCE = "--rounds 1 --share 0.01"
HOUR_MS = 3_600_000

RUNS = (
    Run("backup.backup_drill --restores 3", "3 of 3 restores have the hash", {"ROUNDS": 1}),
    Run("jobs.pipeline_sizes --share 0.002", "chain 2 # s results 20 # s .* beside-waiting 2 # s"),
    Run("recipes.board_latency --readers 2 --changes 3", '"last_p99_ms": #'),
    Run(
        "cluster.bursts claims --scale 0.01 --base-port PORT", r"is revoked \| # s \| # s \| 0",
        {"AFTERMATH_S": 0.1, "SESSION_TTL_MS": 60_000},
    ),
    Run(
        "celery.celery_brokers --rounds 1 --trips 3 --tasks 5 --brokers coord,redis",
        "coord # # # # redis # # # # round trip on coord: #",
        needs=(*CELERY, "import redis", "redis-server"), judges_speed=True,
    ),
    Run(
        "celery.celery_kills --tasks 10 --kills 1 --brokers coord", "coord 10 sent, 0 not run",
        {"WORKERS": 1}, CELERY,
    ),
    Run(
        "celery.celery_outages --rounds 0", "undisturbed: # runs, 0 repeated; wrong results: 0",
        {"COPIES": 1}, CELERY,
    ),
    Run(
        "celery.celery_sizes --scale 0.01",
        "0 of 20 missing.* chord. 0 of 100 missing", needs=CELERY,
    ),
    Run(
        "celery.celery_web --requests 4 --clients 2", "4 results, 0 wrong; 0 foreign bytes",
        needs=(*CELERY, "import flask"),
    ),
    Run(
        "releases.compare_checkouts CHECKOUT CHECKOUT jobs --only trip --rounds 1 --pairs 1",
        r"round trip, ms \| # \| # \| # \(# to #\)",
        {"APART": (), "AWAKE_S": 0, "PAIRS_MIN": 1, "BASE_PORTS": (0, 0)}, judges_speed=True,
    ),
    Run(
        "releases.compare_checkouts CHECKOUT CHECKOUT failover --rounds 1 --pairs 1",
        r"write after the kill, ms \| # \| # \| # \(# to #\)",
        {"APART": (), "AWAKE_S": 0, "PAIRS_MIN": 1, "BASE_PORTS": (0, 0)}, judges_speed=True,
    ),
    Run(
        f"etcd.compare_etcd {ONCE} --only 'put, 1 in' --base-port PORT",
        "put, 1 in flight # # # # # #",
        {"IDLE_S": 0.1}, ETCD, judges_speed=True,
    ),
    Run(
        f"etcd.compare_gateway {ONCE} --only 'put, 1 in' --base-port PORT",
        "put, 1 in flight # # # #$",
        needs=ETCD,
    ),
    Run(
        "jobs.compare_jobs --rounds 1 --share 0.001 --only realistic --only huey",
        "realistic # # # # # ms .* huey # # # # # ms",
        {"WARM_UP_S": 0.05}, ("import huey", "import redis", "redis-server"), judges_speed=True,
    ),
    Run(
        "jobs.compare_jobs --trips --rounds 1 --only embedded", "embedded # ms # ms",
        {"WARM_UP_S": 0.05, "TRIPS": 3},
    ),
    Run(
        "workers.footprint mixed plain --rounds 1 --no-wait",
        "mixed coord burst has begun after, ms #.* plain celery idle, MiB #",
        {"JOBS": 2, "SLOTS": 2, "SETTLE_S": 0},
        (*CELERY, "import redis", "redis-server", "import sqlalchemy", "import uvicorn"),
        judges_speed=True,
    ),
    Run(
        f"recipes.compare_recipes {ONCE} --only 'complete, 1' --base-port PORT",
        "1 taker # # # # # #",
        {"LEAST": 10}, ETCD,
    ),
    Run(
        "console.console_browser --jobs 10 --clients 2 --edits 1", '"edit heard": {"p50_ms": #',
        {"OPENED": 1}, BROWSER,
    ),
    Run("console.console_days --schedules 20 --rows 5", "import of 5 rows: # s; CPU # s"),
    Run(
        "console.console_large history --ended 400",
        "the oldest job: # s; console # MB", needs=BROWSER,
    ),
    Run(
        "console.console_memory --minutes 1 --jobs 10 --jobs-per-s 2",
        '"minute": 1, "console_mb": #, "page_mb": #', {"MINUTE_S": 1}, BROWSER,
    ),
    Run("console.console_log", '"cpu_ms": #', {"LOG_BYTES": 50_000}, BROWSER),
    Run("console.console_pages --jobs 10", '"most_ms": #}, "memory_mb": #', {"ASKED": 2}),
    Run(
        "cluster.coord_only --share 0.001 --processes 1 --nodes 1 --base-port PORT",
        "put, 1 in flight # # # 0 .* 1 write # # # 0",
    ),
    Run(
        "recipes.counting --processes 2 --seconds 0.2",
        '"additions a second": #.*"lost or doubled": 0',
    ),
    Run(
        "cluster.disk_cost --port PORT jobs --jobs 12 --single 2",
        "2 more single jobs: # bytes written .* start after kill -9: # s",
    ),
    Run(
        "cluster.large_store --port PORT --results 30 --jobs 5 --ttl 3",
        "backup restored: # MiB.* all expired: # MiB", judges_speed=True,
    ),
    Run(
        "cluster.routine_work --port PORT --megabytes 3 --missed 1 --jobs 50",
        "alert check: # ms.* equal checksum.* quiet day: # KB",
    ),
    Run(
        "cluster.failover --trials 1 --no-etcd", r"killed, idle \| # s, # s",
        {"FAULTS": {"killed, idle": (9, 0)}},
    ),
    Run("cluster.long_absence --jobs 20", "replayed: # jobs per second"),
    Run(
        "cluster.disk_cost --port PORT values --values 100",
        "at rest: # bytes written .* start after kill -9: # s", {"PACK_IDLE_MS": 0},
    ),
    Run(
        "jobs.ended_jobs --jobs 4000 --seconds 1 --base-port PORT",
        "n3: # keys, # MiB.* back after kill -9 in # s.* the last that ended # ms",
        {
            "SAMPLES": 600, "RESTARTS": 1, "coord.protocol.limits.UNPACKED_KEYS": 2_500,
            "FIRST_END_MS": HOUR_MS, "benchmarks.jobs.ended_store.FIRST_END_MS": HOUR_MS,
        },
    ),
    Run("jobs.ended_jobs --burst --jobs 20", "20 ended, # a second.* back after kill -9 in # s"),
    Run("jobs.ended_jobs --random 10000", "10,000 keys: # bytes each in memory, # on disk"),
    Run("etcd.etcd_clients watches --scale 0.002", "10 watches .*: 0 lost, # s", needs=ETCD),
    Run(
        "workers.fleet queues-1 --seconds 0.2",
        "queues-1 dramatiq # ms # ms # ms # ms # # # #% # coord: CPU time of a job beside Celery",
        needs=(*CELERY, "import dramatiq", "import redis", "redis-server"), judges_speed=True,
    ),
    Run(
        "workers.fleet members-3-delay --only other --other CHECKOUT --seconds 0.2",
        "members-3-delay other # ms # ms # ms # ms # # # #% #$",
    ),
    Run(
        "durable.flows --rounds 10",
        "times a put #; #.* results in order #; True.* to a reader: s #",
        {"MANY": 10, "FUNCTIONS": 10, "SIGNALS": 3, "TURNS": 1, "FAN_OUTS": (6,), "SLEEP_S": 10},
    ),
    Run(
        "durable.flows_releases --turns 1 --commit HEAD",
        "after 3 messages: ms . . # .* of the turns: #",
        {"FUNCTIONS": 30, "SLEEPERS": 5, "MESSAGES": (3,)}, needs=("git", "import pydantic"),
    ),
    Run(
        "etcd.gateway_cpu --rounds 1 --reads 200 --base-port PORT", "members # µs .* ratio #",
        needs=ETCD,
    ),
    Run(
        "cluster.growth --size 10 --base-port PORT",
        "others wait greatest ms #.* delete ms #.* heard ms #",
        {"OTHERS_PER_ROUND": 1},
    ),
    Run("recipes.instances --instances 3 --seconds 0.2", '"balanced_call_us": #'),
    Run("recipes.proxy_latency --requests 5", '"added_ms": #'),
    Run("recipes.recipe_costs claims --count 5", '"cpu_us_per_claim": #'),
    Run("recipes.recipe_costs partition --count 5", '"cpu_s": #'),
    Run("recipes.herd --waiting 2", "release of a lock 2 # # # # ms put into a queue 2 # # # # ms"),
    Run(
        "recipes.holder_faults",
        r"lock killed # s - - yes", {"KINDS": ("lock",), "FAULTS": ("killed",)},
        judges_speed=True,
    ),
    Run("jobs.site_costs --rounds 1 one-attempt", "one-attempt ratio # ms: all # caller #"),
    Run("jobs.job_cpu --rounds 1", "client # us .* member # us .* children # us .* all # us"),
    Run("console.alert_checks --schedules 3", "3 schedules: CPU # s in the check"),
    Run("workers.large_fleet --workers 10 --seconds 1", "1 of 1 jobs are done; 0 workers lost"),
    Run("console.fleet_scrapes --workers 2", "2 workers: CPU # s in the steward"),
    Run("console.reports --queues 3 --schedules 3 --jobs 9 --base-port PORT", "search in them # s"),
    Run(
        "jobs.large_results --size-kb 100 --stored-mb 1 --base-port PORT",
        "100 coord # # # # # # 100 celery #", needs=(*CELERY, "import redis", "redis-server"),
    ),
    Run("jobs.families --pairs 0 --spawns 0 --chain 5", "chain 5 # # # #"),
    Run(
        "jobs.turns --port PORT --backlog 5000 --small-jobs 2 --slots 1 --job-ms 5 --seconds 0.3",
        "10 customers: .* 1000 customers: ",
    ),
    Run(
        "recipes.idle_builds --builds 2 --followed 2 --seconds 1 --base-port PORT",
        "1 build, per s.* 2 builds, per s.* one read of all",
    ),
    Run("jobs.fan_outs --jobs 1000", "1000 spawn # .* 1000 enqueue_many #"),
    Run("jobs.job_results --jobs 10 --base-port PORT", "results /s 10 # # #"),
    Run("jobs.large_calls --objects 3 --rounds 1", "dataclasses: # ms"),
    Run("jobs.limits --base-port PORT cost --jobs 10", "(# jobs/s, # us .*){3}"),
    Run(
        "jobs.limits --base-port PORT tenants --jobs 10 --seconds 1",
        "all at once .*: # of 2 slots",
        {"TENANTS": 3, "IN_ALL": 2, "QUIET_JOBS": 1, "JOB_S": 0.01},
    ),
    Run(
        "jobs.limits --base-port PORT ratios --singles 2 --jobs 10 --turns 1",
        "single, a wide limit: # times .* each tenant: .* # of the free rate",
        {"AFTERMATH_S": 0, "IDLE_S": 0.1},
    ),
    Run(
        "jobs.limits --base-port PORT unique",
        "10 jobs: # us .* again # us", {"UNIQUE_COUNTS": (10,)},
    ),
    Run(
        "cluster.memory_restart --keys 1000 --nodes 1 --base-port PORT",
        "longest read # ms .* serving # s after", {"CALM_S": 0.1, "SNAPSHOT_PATIENCE_S": 0.1},
    ),
    Run(
        "outbox.outbox kills --seconds 3 --seed 1",
        "missing 0, twice 0, from a rollback 0 # jobs/s",
        needs=("import psycopg", "postgresql"),
    ),
    Run(
        "outbox.outbox_commits --rounds 1", "psycopg, this: # .* CPU #",
        needs=("import django", "import psycopg", "import sqlalchemy", "postgresql"),
    ),
    Run("outbox.outbox_rate mixed --rows 80 --database sqlite", "mixed .* rows/s"),
    Run("backup.restore_memory 8", "# MiB restored in # MiB"),
    Run(
        "cluster.scale --keys 100 --nodes 1 --base-port PORT",
        "p99 ms 1 100 # # #", {"SAMPLE_PUTS": 100},
    ),
    Run(
        "cluster.slow_join --mib 1 --mbit 20 --delay-ms 1",
        "a voter after # s.* snapshots: # saved",
    ),
    Run(
        "workers.small_site --rounds 1 --seconds 0.1",
        "reload, CPU time, ms coord #.* first job: after ms coord #.* KB/s celery #",
        {"JOBS": 2, "SETTLE_S": 0}, needs=(*CELERY, "import redis", "redis-server"),
        judges_speed=True,
    ),
    Run("durable.steps --rounds 1 --steps 20", "20 at once: steps per second coord #"),
    Run("releases.start_time CHECKOUT CHECKOUT --turns 1", "libraries of coord get # ms # ms #"),
    Run("cluster.tls --rounds 1 --seconds 0.02", "1 MiB, 1 in flight # # # # connections # # # #"),
    Run("cluster.secure_server --rounds 1 --forks 2", "generated / chosen: #", judges_speed=True),
    Run(f"cluster.tls_cluster {ONCE}", "a job there and back, ms # # #"),
    Run(f"cluster.transports {ONCE}", "put, 1000 in flight # # # #"),
    Run(
        "jobs.waiting --jobs 100 --schedules 10 --base-port PORT",
        "job_late_ms count 100.00 p50 #.* firing_late_ms count #.* edit_known_ms count #",
        {
            "IDLE_S": 0.1, "SETTLE_S": 0, "SPREAD_MS": 500, "MINUTE_MS": 2_000, "FIRING_S": 0.5,
            "CLIENTS": 2, "EDITS": 1,
        },
    ),
    Run(
        "workers.ordinary_failures --scale 0.02 --scenarios model,gather,database,token,quiet",
        "model: # s.* gather: # s.* database: # s, # MiB, # children started, 0 dead, 0 repeated"
        ".* token: # s, # MiB, # children started, 0 dead"
        ".* quiet: # s, # MiB, # children started, 0 dead",
        needs=("import asyncpg", "postgresql"),
    ),
    Run(
        "workers.worker_size --waiting 3",
        "preload'.: # MiB.* 3 waiting, children: #% of a core, # MiB",
        {"REPLACED": 1, "IDLE_S": 0.1},
    ),
    Run(
        "jobs.long_run --jobs 2000",
        "last quarter # us: # memory at the end: # MiB", judges_speed=True,
    ),
    Run(
        "workers.fleet backlog-one-attempt --seconds 0.1",
        "backlog-one-attempt coord # ms # ms # ms # ms # # 1 100% #$",
    ),
    Run("jobs.unattended_year --days 31 --shops 2", "daily 31 0 .* seven-day 25 0"),
    Run("jobs.recompute_costs uploads --jobs 5 --versions", "5 uploads 0 runs # requests"),
    Run("jobs.recompute_costs correction --runs 4 8", "8 stored runs 2 runs # requests"),
)  # fmt: skip

NOT_RUN = {
    "backup.backup_month": "needs SeaweedFS",
    "celery.celery_suites": "takes an hour",
    "kubernetes.application": "needs root",
    "kubernetes.chart": "needs root",
    "workers.django_worker": "imports a large project eight times, so it has no tiny size",
    "releases.figures": "rewrites the docs, and needs all peers; RUNS has both its comparisons",
    "releases.first_result": "installs from a package index, while tests talk only to loopback",
    "kubernetes.kubernetes": "needs the servers of Kubernetes",
    "cluster.overload": "must fill three members to their memory limit, so it has no tiny size",
    "cluster.sick_machines": "needs root",
}
"""Why a benchmark has no tiny run. These are only imported."""

STARTED_BY = {
    "releases.checkout_loads": "releases.compare_checkouts",
    "cluster.failover_client": "cluster.failover",
    "workers.fleet_run": "workers.fleet",
    "durable.flows_dbos": "durable.flows",
    "durable.flows_releases_app": "durable.flows_releases",
    "recipes.holder": "recipes.holder_faults",
    "recipes.recipe_load": "recipes.compare_recipes",
}
"""Programs that are only a part of a benchmark."""
