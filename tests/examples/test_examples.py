"""Every example runs as it stands and prints what it should, twice."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.releases.released_examples import find_changed_examples

pytestmark = pytest.mark.integration

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"

WARNED = {
    "06_config.py": "the setting 'rate' in Config of 'examples/settings/' is invalid, so its last "
    "valid value is used: Expected `int`, got `str`\n"
}
# True, and therefore said: on working days before 07:00 in Berlin, and if the undo meets a run.
TRUE_WARNING = re.compile(
    r"schedule greeting: the occurrence of (?P<day>\S+)T0[0-6]:\S+ has already run, "
    r"and runs again at (?P=day)T07:00:00\+0[12]:00\n"
    r"|schedule greeting: an unfinished run keeps its old arguments .*\n"
)
PRINTED = {
    "01_put_get.py": """\
hello
True False
good day
""",
    "02_watch.py": """\
at start {'rate': '100'}
set rate 250
set host 10.0.0.7
gone host (deleted)
at end {'rate': '250'}
""",
    "03_election.py": """\
elected: first
first may write: True
elected: second, with a greater token: True
first may write: False
""",
    "04_queue.py": """\
careless holds one
careful completed one attempt 2
careful completed two attempt 1
careful completed three attempt 1
the late completion was refused
3 done, 0 waiting
""",
    "05_registry.py": """\
10.0.0.1:80 {'zone': 'north'}
10.0.0.2:80 {}
picked 10.0.0.1:80 10.0.0.2:80 10.0.0.1:80
picked 10.0.0.2:80 10.0.0.2:80 10.0.0.2:80
nobody is left
""",
    "06_config.py": """\
at start 100 []
rate is now 250
followed 250 ['10.0.0.7']
still 250
because Expected `int`, got `str`
""",
    "07_board.py": """\
awake: mail every minute
awake: notice flush all caches
awake: mail taken down
after its nap: 3 changes, in order: True
""",
    "08_monitor.py": """\
n1 came ready
n1 changed busy
n1 left busy
n2 came doomed
n2 vanished doomed
left: ()
""",
    "09_lock.py": """\
trying, bob gets it: False
bob waited for a while, and left the line
ann came first; her token is greater: True
the dead one may write: False
ann may write: True
ann let go once, bob holds it: False
ann let go twice, bob holds it: True
what bob holds, ann cannot let go
left in line: 0
""",
    "10_gated_queue.py": """\
while it is shut, taken: 0
  waits for 4 under examples/gated/queue/ready/: 3
  waits for 1: ID in examples/gated/queue/: 1
  waits for 1: signal examples/gated/go: 0
without the signal, open: False
opened; first comes check the input
then parse
then link
then publish
the signal was given as: said ann
""",
    "11_progress.py": """\
parse: 100 of 200 by w1 file 100
upload: 5 of 50 by w2
all together: 105 of 250, 2 tasks
parse: 200 of 200 by w1
""",
    "12_log_collector.py": """\
alone, c1 holds all 4
c2 has come: 2 each; 2 never stopped
two machines have come: 3 each
c1 has gone: c2 holds all 6
""",
    "13_search_index.py": """\
s1 builds
the next in line builds
2 have 1 index: all that can be found
who comes later has the same: True
""",
    "20_worker.py": """\
order 7: 42.00
attempts: 2
dead ValueError: for good
sum of 100 results: 5050
later -> order 8: 1.00
""",
    "21_console.py": """\
fired within a second: True
done "good morning, bob"
again Cron(line='0 7 * * MON-FRI', zone='Europe/Berlin') {'who': 'ann'}
1 ann set -
2 bob set too early
3 ann undo no
""",
    "22_batch_pipeline.py": """\
5 of 5+ done, 100 %
yes stage add has succeeded
no  signal go was given
done ['published 30']
""",
    "23_testing.py": """\
one: letter to ann
spawned: 2 ['ann', 'bob', 'eve']
failed once: later 1
needs time
third attempt: letter to joe 3
parked by the limit: 1
parked later: 0
puts itself off: True
to all: 2
asked again: enough
""",
    "24_durable_functions.py": """\
charged 17
shipped 17, paid by 17
reminded 5
asked the boss about claim 8
paid claim 8
parsed 1690
shipped
delivered
used search
used calculate
2 tools were used
booked flight
booked hotel
cancelled hotel
cancelled flight
the card of ann is declined
inserted 51 lines
inserted 49 lines
billed acme for 2026-01
billed acme for 2026-02
charged 18
shipped 18, paid by 18
['shipped 18, paid by 18', 'shipped 18, paid by 18']
""",
    "25_batch_function.py": """\
a call of 100
a call of 100
two seconds pass
a call of 30
words of the last page: 229
dead /page/0 is empty
""",
    "26_nightly_etl.py": """\
extract opens when at least 2 jobs done in queue uploads and queue uploads is drained
paged: the run of 2026-04-02 00:30 CEST did not finish by 2026-04-02 07:00 CEST: \
no job of it had begun
2026-04-03 failed {'file': '2026-04-02/south.csv'} \
ValueError: invalid literal for int() with base 10: 'many'
2026-04-02 00:30:00+02:00 due done 48 sold
2026-04-03 00:30:00+02:00 due done 58 sold
2026-03-26 00:30:00+01:00 backfill done 48 sold
2026-03-27 00:30:00+01:00 backfill done 48 sold
2026-03-28 00:30:00+01:00 backfill done 48 sold
2026-03-29 00:30:00+01:00 backfill done 48 sold
2026-03-30 00:30:00+02:00 backfill done 46 sold
2026-03-31 00:30:00+02:00 backfill done 48 sold
2026-04-01 00:30:00+02:00 backfill done 48 sold
""",
    "27_nightly_shops.py": """\
report opens when schedule load has succeeded for this run
south sends 25: balance 851, runs {'load': 3, 'report': 2}
south sends 25: balance 851, runs {'load': 3, 'report': 2}
south sends 20 5: balance 851, runs {'load': 4, 'report': 2}
south sends 30: balance 856, runs {'load': 5, 'report': 3}
2026-03 north 6
2026-03 south 45
2026-03 west 600
2026-03 south 50
""",
    "30_any_language.py": """\
put at revision > 1: True
watched: plain/greeting hello
took: greet {'who': 'world'}
completed: True
""",
}


@pytest.mark.parametrize("name", PRINTED)
def test_an_example_prints_what_it_should_however_often_it_is_run(
    name: str, environment: dict[str, str]
) -> None:
    for _ in range(2):
        ran = _run(EXAMPLES / name, environment)
        assert (ran.stdout, ran.stderr, ran.returncode) == (PRINTED[name], WARNED.get(name, ""), 0)


def test_the_examples_of_the_previous_release_print_the_same(environment: dict[str, str]) -> None:
    # Those that have not changed since run in the test above.
    for path in find_changed_examples("*.py"):
        ran = _run(path, environment)
        expected = (PRINTED[path.name], WARNED.get(path.name, ""), 0)
        assert (ran.stdout, ran.stderr, ran.returncode) == expected, path.name


def _run(program: Path, environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
    ran = subprocess.run(
        [sys.executable, str(program)], env=environment, capture_output=True, text=True, timeout=60
    )
    ran.stderr = TRUE_WARNING.sub("", ran.stderr)
    return ran


def test_every_example_is_run() -> None:
    assert sorted(path.name for path in EXAMPLES.glob("[0-9]*.py")) == sorted(PRINTED)
