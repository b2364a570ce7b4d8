"""etcdctl's commands print the same whether they speak to etcd or to a gateway."""

import re
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

KEYS = r"""
put k/a 1
put k/b 2
put k/a 3 --prev-kv
get k/a
get k/a -w json
get k/ --prefix
get k/ --prefix --keys-only
get k/ --prefix --limit 1 --order DESCEND --sort-by MODIFY
get k/ --prefix --print-value-only
get k/a --from-key
get k/a --rev 2
get k/a --rev 9999
get k/a --consistency s -w fields
put k/a --ignore-value
put k/missing --ignore-value
put k/a 1 --lease 123
txn | value("k/a") = "3"\n\nput k/a "4"\nget k/ --prefix\n\ndel k/b\n\n
txn | mod("k/b") > "1"\n\ndel k/b\n\nget k/a\n\n
txn | ver("k/b") = "0"\ncreate("k/a") != "0"\n\nput k/b "5"\n\n\n
watch k/ --prefix --rev 2 | exit
del k/ --prefix --prev-kv
del k/ --prefix
get k/ --prefix
compaction 4
compaction 4
compaction 9999
compaction --physical 5
get k/a --rev 2
"""

LEASES = """\
lease grant 100
lease timetolive 4d2 --keys
lease revoke 4d2
lease keep-alive 4d2 --once
lease list
"""

MEMBER = """\
endpoint health
endpoint hashkv --rev 9999
member remove 4d2
member add x --peer-urls nonsense
alarm list
alarm disarm
defrag
move-leader 4d2
lock l/1 echo held
"""

HEX = re.compile(r"\b(?=[0-9a-f]*\d)[0-9a-f]{12,16}\b")
NAMES_A_SERVER = (
    (re.compile(r"\b[0-9]{9,20}\b"), "ID"),
    (HEX, "ID"),
    (re.compile(r"127\.0\.0\.1:\d+"), "ADDRESS"),
    (re.compile(r"took = \S+"), "took"),
    (re.compile(r'"?(raft_term|RaftTerm)"? ?: ?\d+'), "TERM"),
)


def run(address: str, line: str, folder: Path, watch_s: int = 1) -> str:
    """Run one command; return its exit code and what it printed, without what names the server."""
    command, _, typed = line.partition(" | ")
    if typed == "exit":  # it goes on until it is stopped
        limited = ["timeout", str(watch_s)]
        typed = ""
    else:
        limited = []
    ran = subprocess.run(
        [*limited, "etcdctl", "--endpoints", address, *command.split()],
        input=typed.replace("\\n", "\n"),
        capture_output=True,
        text=True,
        check=False,
        env={"ETCDCTL_API": "3", "PATH": "/usr/bin:/bin"},
        cwd=folder,
        timeout=60,
    )
    if limited and not ran.stdout and watch_s < 16:  # on a busy machine, it has not begun yet
        return run(address, line, folder, watch_s * 4)
    errors = [text for text in ran.stderr.splitlines() if not text.startswith("{")]
    text = f"{ran.returncode}\n{ran.stdout}{''.join(errors)}"
    for pattern, name in NAMES_A_SERVER:
        text = pattern.sub(name, text)
    return text


@pytest.mark.parametrize("script", [KEYS, LEASES, MEMBER], ids=["keys", "leases", "member"])
def test_commands_print_what_they_print_with_etcd(
    script: str, fresh_etcd: str, fresh_gateway: str, tmp_path: Path
) -> None:
    different = []
    for line in script.strip().splitlines():
        theirs, ours = (run(address, line, tmp_path) for address in (fresh_etcd, fresh_gateway))
        if theirs != ours:
            different.append(f"{line}\netcd:  {theirs}\ncoord: {ours}")
    assert not different, "\n".join(different)
