"""Follows a tutorial as its reader does, in one shell.

A `python` or `toml` block begins with `# NAME` or `# add to NAME`, and is saved. Every command of
an `sh` block must succeed. A `text` block is the output of the commands before it; `...` in it
stands for any text. `coord dev` runs as if in another terminal, and the reader waits for what it
"has logged".
"""

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx

from tests.docs.pages import blocks, shows
from tests.waiting import until

_PROMPT = "-- ready --\n"
_CONSOLE = "127.0.0.1:7480"


class Terminal:
    """A running bash."""

    def __init__(self, shell: "subprocess.Popen[str]", home: Path) -> None:
        self._log = home / "dev.log"
        self._shell = shell
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.console = f"127.0.0.1:{free.getsockname()[1]}"
            """Where a console listens, because its usual port may be taken."""

    def run(self, commands: str) -> str:
        """Run commands, and return their standard output."""
        assert self._shell.stdin is not None
        assert self._shell.stdout is not None
        commands = commands.replace(_CONSOLE, self.console)
        self._shell.stdin.write(f"{{ {commands}\n}} </dev/null; echo {_PROMPT}")
        self._shell.stdin.flush()
        output = ""
        for line in self._shell.stdout:
            output += line
            if line.endswith(_PROMPT):
                return output.removesuffix(_PROMPT)
            if line.endswith("-- exited --\n"):
                break
        raise AssertionError(f"a command has failed:\n{commands}\n{output}")

    def follow(self, markdown: str) -> None:
        """Do what a page says, and check the output that it shows."""
        output, read = "", 0
        for block in blocks(markdown):
            passed, read = "\n".join(markdown.splitlines()[read : block.line]), block.line
            for awaited in re.findall(r"has logged `(.+?)`", passed):
                self._wait_until_logged(awaited)
            if "Stop the worker with Ctrl-C" in passed:
                self.press_control_c()
            if block.language in ("python", "toml"):
                self._save(block.text)
            elif block.text.startswith("coord dev "):
                self._log.unlink(missing_ok=True)
                self.run(f"{block.text.strip()} -c2 --listen {_CONSOLE} 2>{self._log} & DEV=$!")
                self._wait_until_logged("application loaded")
                self._wait_until_logged("console")  # its address, or that it is not installed
            elif block.language == "sh":
                output = self.run(block.text)
            elif block.language == "text":
                assert shows(block.text, output), f"line {block.line}:\n{output}"

    def save_files(self, markdown: str) -> None:
        """Save the files of a page, without running its commands."""
        for block in blocks(markdown):
            if block.language in ("python", "toml"):
                self._save(block.text)

    def press_control_c(self) -> None:
        """End `coord dev`, if that runs; it must succeed."""
        self.run('if [ -n "$DEV" ]; then kill -INT "$DEV"; wait "$DEV" && DEV=; fi')

    def _wait_until_logged(self, text: str) -> None:
        self._log.touch()
        until(lambda: text in self._log.read_text(), self._log.read_text)

    def wait_for_console(self) -> str:
        """Return the URL of the console once it answers."""
        url = f"http://{self.console}"
        with httpx.Client(transport=httpx.HTTPTransport(retries=7), timeout=60) as http:
            http.get(url).raise_for_status()
        return url

    def _save(self, program: str) -> None:
        named = re.match(r"# (add to )?(\w+\.(?:py|toml))\n", program)
        assert named, f"the reader cannot tell where this goes:\n{program}"
        path = Path(self.run("pwd").strip(), named[2])
        with path.open("a" if named[1] else "w") as file:
            file.write(program)


@contextlib.contextmanager
def terminal(home: Path) -> Iterator[Terminal]:
    """Open a shell for a user with this home folder, and afterwards end all that it started."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    ignored = ("COORD_", "XDG_", "PYTHONUNBUFFERED")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(ignored)}
    environment |= {"HOME": str(home), "PATH": path}
    environment["COORD_EMBEDDED_NO_CREATE"] = "0"  # as if this shell had a terminal
    with subprocess.Popen(
        ["bash", "-e"],
        cwd=home,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as shell:
        try:
            opened = Terminal(shell, home)
            opened.run("trap 'echo -- exited --' EXIT")  # background jobs keep the pipe open
            yield opened
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            for log in home.rglob("node.log"):
                store = environment | {"COORD_HOME": str(log.parent)}
                subprocess.run(["coord", "embedded", "stop"], env=store, check=True)
