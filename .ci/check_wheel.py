"""Check that the sdist is whole, and that its wheel holds the package coord and nothing else.

Users must not find `workers`, `tests` or any other common name among what they can import from
here, and a type checker must find `py.typed`.
"""

import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def build(source: Path, kind: str, target: Path) -> Path:
    """Build an "sdist" or a "wheel" below `target` and return its path."""
    command = [sys.executable, "-m", "hatchling", "build", "-t", kind, "-d", str(target / kind)]
    subprocess.run(command, cwd=source, check=True, stdout=subprocess.DEVNULL)
    (archive,) = (target / kind).iterdir()
    return archive


def missing_sources(unpacked: Path) -> list[str]:
    """Name the files of the repository that an sdist lacks; none outside a git checkout."""
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True)
    files = (name for name in listed.stdout.splitlines() if (ROOT / name).is_file())
    return [f"its sdist lacks {name}" for name in files if not (unpacked / name).is_file()]


def faults(names: list[str]) -> list[str]:
    """Say what is wrong with a wheel that holds `names`; empty if nothing is."""
    tops = {name.split("/")[0] for name in names} - {"coord"}
    found = [f"unexpected {top}" for top in tops if not top.endswith(".dist-info")]
    # What lies in the repository behind a link is looked for too: glob does not follow links.
    folders = [ROOT / "coord", *(link for link in (ROOT / "coord").iterdir() if link.is_dir())]
    modules = {
        path
        for folder in folders
        for path in folder.glob("**/*.*")
        if path.suffix in {".py", ".pyi", ".binpb"}
    }
    wanted = {str(path.relative_to(ROOT)) for path in modules}
    wanted |= {"coord/py.typed"}
    found += [f"missing {name}" for name in wanted - set(names)]
    if not any(name.endswith("dist-info/entry_points.txt") for name in names):
        found.append("no entry points")
    return sorted(found)


def main() -> int:
    """Return 0 if the wheel is as it should be."""
    with tempfile.TemporaryDirectory() as target:
        sdist = build(ROOT, "sdist", Path(target))
        subprocess.run(["tar", "-xzf", sdist], cwd=target, check=True)
        unpacked = Path(target, sdist.name.removesuffix(".tar.gz"))
        wheel = build(unpacked, "wheel", Path(target))
        names = zipfile.ZipFile(wheel).namelist()
        wrong = missing_sources(unpacked) + faults(names)
    for fault in wrong:
        sys.stderr.write(f"{wheel.name}: {fault}\n")
    if not wrong:
        sys.stdout.write(f"{wheel.name}: {len(names)} files, as it should be\n")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
