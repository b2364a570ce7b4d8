"""Runs Schemathesis against a temporary console: `make test-openapi`."""

import subprocess
import sys
import tempfile
from pathlib import Path

import httpx

from tests.workers.console.api.service import console, running


def main(program: str, *options: str) -> int:
    """Run the program, which gets the options, and return its exit code."""
    with (
        tempfile.TemporaryDirectory() as folder,
        running(Path(folder)) as (endpoints, _, tokens),
        console(endpoints, Path(folder), "--decode") as served,
    ):
        bearer = f"Bearer {tokens['operator']}"
        nightly = {"name": "nightly", "settings": {"job": "total", "cron": "0 3 1 * *"}}
        url = f"{served.address}/api/v1/schedules"
        httpx.post(url, json=nightly, headers={"authorization": bearer}).raise_for_status()
        config = Path(__file__).with_name("schemathesis.toml")
        command = [Path(program).absolute(), "--config-file", config, "run", "--checks", "all"]
        command += ["-H", f"Authorization: {bearer}", f"{served.address}/api/v1/openapi.json"]
        code = subprocess.run([*map(str, command), *options], cwd=folder, check=False).returncode
        sys.stderr.write(Path(folder, "log").read_text())
        return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
