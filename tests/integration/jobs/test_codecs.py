"""Encrypted jobs on a real member, with a real worker and the commands."""

import json
import os
import subprocess
import sys

import pytest

from coord.testing.local_cluster import started_cluster

pytestmark = pytest.mark.integration
SECRET = "4111-1111-1111-1111"
APP = """
import sys
from coord.workers import App, Encryption

app = App(codecs=[Encryption({7: bytes(32)})])

@app.job(max_attempts=1)
def charge(card: str) -> None:
    print("charging", card)
    raise ValueError(card)

@app.job
def saved_card() -> dict[str, str]:
    return {"card": "4111-1111-1111-1111"}

if __name__ == "__main__":
    print(charge.enqueue(sys.argv[1]).id)
"""


def test_no_file_of_a_member_has_the_secret_and_the_application_shows_it(tmp_path):
    (tmp_path / "shop.py").write_text(APP)
    (tmp_path / "members").mkdir()
    with started_cluster(tmp_path / "members", nodes=1) as cluster:

        def python(words):
            return subprocess.check_output(
                [sys.executable, *words.split()],
                cwd=tmp_path,
                env=os.environ | {"COORD_ENDPOINTS": cluster.endpoints},
                text=True,
                timeout=60,
            )

        job = python(f"shop.py {SECRET}").strip()
        done = python("-m coord.cli job submit saved_card -A shop:app").strip()
        python("-m coord.cli worker start -A shop:app -c 1 --until-empty")
        python("-m coord.cli snapshot save members/saved")
        hidden = python(f"-m coord.cli job show {job}")
        shown = python(f"-m coord.cli job show {job} -A shop:app")
        logs = python(f"-m coord.cli job logs {job} -A shop:app")
        with pytest.raises(subprocess.CalledProcessError) as waited:
            python(f"-m coord.cli job wait {job} {done} -A shop:app")
        rows = json.loads(python("-m coord.cli job codecs -w json"))
    files = [each for each in (tmp_path / "members").rglob("*") if each.is_file()]
    stored = b"".join(each.read_bytes() for each in files)
    assert b"charge" in stored
    assert SECRET.encode() not in stored + hidden.encode()
    assert f"ValueError: {SECRET}" in shown
    assert f"charging {SECRET}" in logs
    outcomes = dict(line.split(" ", 1) for line in waited.value.output.splitlines())
    assert json.loads(outcomes[done]) == {"card": SECRET}
    assert SECRET in outcomes[job]
    assert {row["meaning"] for row in rows} == {"encrypted (key 7)"}
    assert [row["records"] for row in rows if row["where"] == "dead"] == [1]


def run_python(folder, cluster, words):
    return subprocess.run(
        [sys.executable, *words.split()],
        cwd=folder,
        env=os.environ | {"COORD_ENDPOINTS": cluster.endpoints},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_a_worker_that_finds_no_jobs_still_makes_commands_refuse_plain_arguments(tmp_path):
    (tmp_path / "shop.py").write_text(APP)
    with started_cluster(tmp_path, nodes=1) as cluster:
        run_python(tmp_path, cluster, "-m coord.cli worker start -A shop:app -c 1 --until-empty")
        refused = run_python(tmp_path, cluster, f"-m coord.cli job submit charge card={SECRET}")
    assert refused.returncode
    assert "charge requires encryption" in refused.stderr
