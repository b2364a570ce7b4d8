"""`coord demo index` as a person runs it: real processes, really killed."""

import json
import os
import pty
import signal
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest

from coord.demo.director import CHANGES
from coord.process.exits import wait_for_exit
from tests.processes import command_lines
from tests.tiers import sampled

pytestmark = pytest.mark.integration

START = (
    "from coord.cli.demo.command import demo; from coord.cli.main import main;"
    " main.add_command(demo); main()"
)


def command(*arguments: str, name: str = "index") -> list[str]:
    """Return the command line, independent of how the package was installed."""
    return [sys.executable, "-c", START, "demo", name, *arguments]


@pytest.fixture
def corpus(tmp_path: Path) -> Path:
    """Enough files for some forty batches, with few different words, which are costly."""
    folder = tmp_path / "corpus"
    folder.mkdir()
    for number in range(160):
        words = " ".join(f"word{number}_{place % 20:04} common" for place in range(4000))
        (folder / f"file{number:03}.txt").write_text(words)
    return folder


@pytest.mark.parametrize("victim", sampled(["builder", "helper"]))
def test_the_index_is_complete_though_the_leader_and_a_worker_were_killed(
    corpus: Path, tmp_path: Path, victim: str
) -> None:
    ran = subprocess.run(
        command("--corpus", str(corpus), "--victim", victim, "-w", "json", "--deadline", "90"),
        capture_output=True,
        timeout=110,
    )
    summary = json.loads(ran.stdout)
    assert summary["complete"], ran.stderr.decode()
    assert ran.returncode == 0
    assert (summary["files"], summary["builds"]) == (160 + CHANGES, 2)
    assert summary["taken_over"] >= 1
    assert summary["killed_node"]
    assert summary["killed_worker"]
    if victim == "builder":
        assert summary["builders"][-2] == summary["killed_worker"]
    assert summary["builders"][-1] != summary["killed_worker"]


@pytest.mark.campaign
def test_poems_in_many_scripts_are_indexed_and_found(tmp_path: Path) -> None:
    poems, kept = str(tmp_path / "poems"), str(tmp_path / "kept")
    subprocess.run(command(poems, name="texts"), check=True, timeout=30, capture_output=True)
    options = ("--corpus", poems, "--keep", kept, "--ask", "明月", "--deadline", "90")
    ran = subprocess.run(command(*options, "-w", "json"), capture_output=True, timeout=110)
    summary = json.loads(ran.stdout)
    assert summary["complete"], ran.stderr.decode()
    assert summary["left_out"] == [{"path": "dot.gif", "reason": "binary", "detail": ""}]
    assert [hit["path"] for hit in summary["answers"][0]["hits"]] == ["li-bai.txt"]
    for words, line in {
        "黃河": "wang-zhihuan.txt:2: 黃河入海流。",
        "ΜΟΥΣΑ": "homer.txt:1: Ἄνδρα μοι ἔννεπε, Μοῦσα, πολύτροπον, ὃς μάλα πολλὰ",
        "мгновенье": "pushkin.txt:1: Я помню чудное мгновенье:",
    }.items():
        found = subprocess.run(
            command(kept, words, name="search"), capture_output=True, timeout=30, check=True
        )
        assert found.stdout.decode() == f"{line}\n"


@pytest.mark.parametrize("number", sampled([signal.SIGINT, signal.SIGTERM, signal.SIGKILL]))
def test_no_process_is_left_when_it_is_stopped_half_way(
    corpus: Path, tmp_path: Path, number: signal.Signals
) -> None:
    work = tmp_path / "work"
    process = subprocess.Popen(
        command("--corpus", str(corpus), "--keep", str(work), "--nodes", "1", "--workers", "2"),
        stderr=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    )
    assert process.stderr is not None
    for line in process.stderr:
        if b"batches " in line:
            break
    process.send_signal(number)
    process.wait(30)
    process.stderr.close()
    assert process.returncode in {130, 143, -signal.SIGKILL}
    for pid in processes_about(work):
        wait_for_exit(pid, 10)
    assert processes_about(work) == []


@pytest.mark.campaign
def test_console_stays_available_until_enter_is_pressed(corpus: Path) -> None:
    pytest.importorskip("uvicorn")
    options = ("--console", "--corpus", str(corpus), "--nodes", "1", "--workers", "1")
    person, terminal = pty.openpty()
    with subprocess.Popen(
        command(*options), stdin=terminal, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    ) as process:
        assert process.stderr is not None
        told = (line.decode().split() for line in process.stderr)
        address = next(words[2] for words in told if words[:2] == ["console", "at"])
        next(words for words in told if "Enter" in words)
        with urlopen(f"{address}/api/v1/pipelines?ended=true") as reply:
            assert len(json.load(reply)["pipelines"]) == 2
        os.write(person, b"\n")
        process.stderr.read()
    os.close(person)
    os.close(terminal)
    assert process.returncode == 0


def test_a_corpus_without_source_files_is_refused(tmp_path: Path) -> None:
    ran = subprocess.run(
        command("--corpus", str(tmp_path)), capture_output=True, timeout=60, check=False
    )
    assert ran.returncode == 2
    assert b"no text files" in ran.stderr


def processes_about(folder: Path) -> list[int]:
    """Return the processes whose command line names `folder`."""
    named = [pid for pid, words in command_lines().items() if str(folder) in " ".join(words)]
    return [pid for pid in named if pid != os.getpid()]
