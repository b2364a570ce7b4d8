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
    Run("backup_drill --restores 3", "3 of 3 restores have the hash", {"ROUNDS": 1}),
    Run("pipeline_sizes --share 0.002", "chain 2 # s results 20 # s .* beside-waiting 2 # s"),
    Run("board_latency --readers 2 --changes 3", '"last_p99_ms": #'),
    Run(
        "bursts claims --scale 0.01 --base-port PORT", r"is revoked \| # s \| # s \| 0",
        {"AFTERMATH_S": 0.1, "SESSION_TTL_MS": 60_000},
    ),
    Run(
        "celery_brokers --rounds 1 --trips 3 --tasks 5 --brokers coord,redis",
        "coord # # # # redis # # # # round trip on coord: #",
        needs=(*CELERY, "import redis", "redis-server"), judges_speed=True,
    ),
    Run(
        "celery_kills --tasks 10 --kills 1 --brokers coord", "coord 10 sent, 0 not run",
        {"WORKERS": 1}, CELERY,
    ),
    Run(
        "celery_outages --rounds 0", "undisturbed: # runs, 0 repeated; wrong results: 0",
        {"COPIES": 1}, CELERY,
    ),
    Run("celery_sizes --scale 0.01", "0 of 20 missing.* chord. 0 of 100 missing", needs=CELERY),
    Run(
        "celery_web --requests 4 --clients 2", "4 results, 0 wrong; 0 foreign bytes",
        needs=(*CELERY, "import flask"),
    ),
    Run(
        "compare_checkouts CHECKOUT CHECKOUT jobs --only trip --rounds 1 --pairs 1",
        r"round trip, ms \| # \| # \| # \(# to #\)",
        {"APART": (), "AWAKE_S": 0, "PAIRS_MIN": 1, "BASE_PORTS": (0, 0)}, judges_speed=True,
    ),
    Run(
        "compare_checkouts CHECKOUT CHECKOUT failover --rounds 1 --pairs 1",
        r"write after the kill, ms \| # \| # \| # \(# to #\)",
        {"APART": (), "AWAKE_S": 0, "PAIRS_MIN": 1, "BASE_PORTS": (0, 0)}, judges_speed=True,
    ),
    Run(
        f"compare_etcd {ONCE} --only 'put, 1 in' --base-port PORT", "put, 1 in flight # # # # # #",
        {"IDLE_S": 0.1}, ETCD, judges_speed=True,
    ),
    Run(
        f"compare_gateway {ONCE} --only 'put, 1 in' --base-port PORT", "put, 1 in flight # # # #$",
        needs=ETCD,
    ),
    Run(
        "compare_jobs --rounds 1 --share 0.001 --only realistic --only huey",
        "realistic # # # # # ms .* huey # # # # # ms",
        needs=("import huey", "import redis", "redis-server"), judges_speed=True,
    ),
    Run(
        f"compare_recipes {ONCE} --only 'complete, 1' --base-port PORT", "1 taker # # # # # #",
        {"LEAST": 10}, ETCD,
    ),
    Run(
        "console_browser --jobs 10 --clients 2 --edits 1", '"edit heard": {"p50_ms": #',
        {"OPENED": 1}, BROWSER,
    ),
    Run("console_days --schedules 20 --rows 5", "import of 5 rows: # s; processor # s"),
    Run("console_large history --ended 400", "the oldest job: # s; console # MB", needs=BROWSER),
    Run(
        "console_memory --minutes 1 --jobs 10 --jobs-per-s 2",
        '"minute": 1, "console_mb": #, "page_mb": #', {"MINUTE_S": 1}, BROWSER,
    ),
    Run("console_pages --jobs 10", '"most_ms": #}, "memory_mb": #', {"ASKED": 2}),
    Run(
        "coord_only --share 0.001 --processes 1 --nodes 1 --base-port PORT",
        "put, 1 in flight # # # 0 .* 1 write # # # 0",
    ),
    Run("counting --processes 2 --seconds 0.2", '"additions a second": #.*"lost or doubled": 0'),
    Run(
        "disk_cost --port PORT jobs --jobs 12 --single 2",
        "2 more single jobs: # bytes written .* start after kill -9: # s",
    ),
    Run(
        "disk_cost --port PORT values --values 100",
        "at rest: # bytes written .* start after kill -9: # s", {"PACK_IDLE_MS": 0},
    ),
    Run(
        "ended_jobs --jobs 4000 --seconds 1 --base-port PORT",
        "n3: # keys, # MiB.* back after kill -9 in # s.* the last that ended # ms",
        {
            "SAMPLES": 600, "RESTARTS": 1, "coord.protocol.limits.UNPACKED_KEYS": 2_500,
            "FIRST_END_MS": HOUR_MS, "benchmarks.ended_store.FIRST_END_MS": HOUR_MS,
        },
    ),
    Run("ended_jobs --burst --jobs 20", "20 ended, # a second.* back after kill -9 in # s"),
    Run("ended_jobs --random 10000", "10,000 keys: # bytes each in memory, # on disk"),
    Run("etcd_clients watches --scale 0.002", "10 watches .*: 0 lost, # s", needs=ETCD),
    Run(
        "fleet queues-1 --seconds 0.2",
        "queues-1 dramatiq # ms # ms # ms # ms # # # #% # coord: CPU time of a job beside Celery",
        needs=(*CELERY, "import dramatiq", "import redis", "redis-server"), judges_speed=True,
    ),
    Run(
        "fleet members-3-delay --only other --other CHECKOUT --seconds 0.2",
        "members-3-delay other # ms # ms # ms # ms # # # #% #$",
    ),
    Run(
        "flows --rounds 10",
        "times a put #; #.* results in order #; True.* to a reader: s #",
        {"MANY": 10, "FUNCTIONS": 10, "SIGNALS": 3, "TURNS": 1, "FAN_OUTS": (6,), "SLEEP_S": 10},
    ),
    Run(
        "flows_releases --turns 1 --commit HEAD", "after 3 messages: ms . . # .* of the turns: #",
        {"FUNCTIONS": 30, "SLEEPERS": 5, "MESSAGES": (3,)}, needs=("git", "import pydantic"),
    ),
    Run(
        "gateway_cpu --rounds 1 --reads 200 --base-port PORT", "members # µs .* ratio #",
        needs=ETCD,
    ),
    Run(
        "growth --size 10 --base-port PORT", "others wait greatest ms #.* delete ms #.* heard ms #",
        {"OTHERS_PER_ROUND": 1},
    ),
    Run("herd --waiting 2", "release of a lock 2 # # # # ms put into a queue 2 # # # # ms"),
    Run(
        "holder_faults", r"lock killed # s - - yes", {"KINDS": ("lock",), "FAULTS": ("killed",)},
        judges_speed=True,
    ),
    Run("job_cpu --rounds 1", "client # us .* member # us .* children # us .* all # us"),
    Run("reports --queues 3 --schedules 3 --jobs 9 --base-port PORT", "search in them # s"),
    Run("job_results --jobs 10 --base-port PORT", "results /s 10 # # #"),
    Run("limits --base-port PORT cost --jobs 10", "(# jobs/s, # us .*){3}"),
    Run(
        "limits --base-port PORT tenants --jobs 10 --seconds 1", "all at once .*: # of 2 slots",
        {"TENANTS": 3, "IN_ALL": 2, "QUIET_JOBS": 1, "JOB_S": 0.01},
    ),
    Run(
        "limits --base-port PORT ratios --singles 2 --jobs 10 --turns 1",
        "single, a wide limit: # times .* each tenant: .* # of the free rate",
        {"AFTERMATH_S": 0, "IDLE_S": 0.1},
    ),
    Run("limits --base-port PORT unique", "10 jobs: # us .* again # us", {"UNIQUE_COUNTS": (10,)}),
    Run(
        "memory_restart --keys 1000 --nodes 1 --base-port PORT",
        "longest read # ms .* serving # s after", {"CALM_S": 0.1, "SNAPSHOT_PATIENCE_S": 0.1},
    ),
    Run(
        "outbox kills --seconds 3 --seed 1", "missing 0, twice 0, from a rollback 0 # jobs/s",
        needs=("import psycopg", "postgresql"),
    ),
    Run(
        "outbox_commits --rounds 1", "psycopg, this: # .* processor #",
        needs=("import django", "import psycopg", "import sqlalchemy", "postgresql"),
    ),
    Run("restore_memory 8", "# MiB restored in # MiB"),
    Run("scale --keys 100 --nodes 1 --base-port PORT", "p99 ms 1 100 # # #", {"SAMPLE_PUTS": 100}),
    Run("slow_join --mib 1 --mbit 20 --delay-ms 1", "a voter after # s.* snapshots: # saved"),
    Run(
        "small_site --rounds 1 --seconds 0.1", "first job: after ms coord #.* KB/s celery #",
        {"JOBS": 2, "SETTLE_S": 0}, needs=(*CELERY, "import redis", "redis-server"),
        judges_speed=True,
    ),
    Run("start_time CHECKOUT CHECKOUT --turns 1", "libraries of coord get # ms # ms #"),
    Run("tls --rounds 1 --seconds 0.02", "1 MiB, 1 in flight # # # # connections # # # #"),
    Run(f"tls_cluster {ONCE}", "a job there and back, ms # # #"),
    Run(
        "waiting --jobs 100 --schedules 10 --base-port PORT",
        "job_late_ms count 100.00 p50 #.* firing_late_ms count #.* edit_known_ms count #",
        {
            "IDLE_S": 0.1, "SETTLE_S": 0, "SPREAD_MS": 500, "MINUTE_MS": 2_000, "FIRING_S": 0.5,
            "CLIENTS": 2, "EDITS": 1,
        },
    ),
    Run(
        "worker_size --waiting 3", "preload'.: # MiB.* 3 waiting, children: #% of a core, # MiB",
        {"REPLACED": 1, "IDLE_S": 0.1},
    ),
    Run("long_run --jobs 2000", "last quarter # us: # memory at the end: # MiB", judges_speed=True),
    Run(
        "fleet backlog-one-attempt --seconds 0.1",
        "backlog-one-attempt coord # ms # ms # ms # ms # # 1 100% #$",
    ),
)  # fmt: skip

NOT_RUN = {
    "backup_month": "needs SeaweedFS",
    "celery_suites": "takes an hour",
    "chart": "needs root",
    "django_worker": "imports a large project eight times, so it has no tiny size",
    "figures": "rewrites the docs, and needs all peers; RUNS has both comparisons that it reads",
    "first_result": "installs from a package index, while tests talk only to loopback",
    "kubernetes": "needs the servers of Kubernetes",
    "overload": "must fill three members to their memory limit, so it has no tiny size",
    "sick_machines": "needs root",
}
"""Why a benchmark has no tiny run. These are only imported."""

STARTED_BY = {
    "checkout_loads": "compare_checkouts",
    "fleet_run": "fleet",
    "flows_dbos": "flows",
    "flows_releases_app": "flows_releases",
    "holder": "holder_faults",
    "recipe_load": "compare_recipes",
}
"""Programs that are only a part of a benchmark."""
