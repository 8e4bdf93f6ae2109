"""Unpack and build other commits of this repository in bin/builds, to measure them beside the working tree."""

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROFILE = "cmd/router.pgo"


def last_release() -> str:
    """Return the commit of the newest release in the changelog."""
    table = (ROOT / "CHANGELOG.md").read_text()
    releases = re.findall(r"^\| (\d+)\.(\d+)\.(\d+) \| `(\w+)` \|$", table, re.M)
    return str(max(releases, key=lambda row: [int(n) for n in row[:3]])[3])


def source_of(revision: str) -> Path:
    """Return a directory with the files of a commit. "release" is the last release."""
    name = last_release() if revision == "release" else revision
    found = subprocess.run(
        ["git", "-C", ROOT, "rev-parse", "--verify", "-q", f"{name}^{{commit}}"],
        capture_output=True,
        text=True,
        check=False,
    )
    if found.returncode != 0:
        raise SystemExit(f"This clone has no commit {name}.")
    source = ROOT / "bin" / "builds" / found.stdout.strip()
    if not source.exists():
        unfinished = source.with_suffix(".new")
        unfinished.mkdir(parents=True, exist_ok=True)
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", source.name])
        subprocess.run(["tar", "-x", "-C", unfinished], input=archive, check=True)
        unfinished.rename(source)
    return source


def go(source: Path, command: str, *arguments: str | Path) -> None:
    """Run "go build" or "go test" with the profile that the commit's "make build" uses."""
    profile = PROFILE if (source / PROFILE).exists() else "off"
    line: list[str | Path] = ["go", command, "-trimpath", f"-pgo={profile}", *arguments]
    if subprocess.run(line, cwd=source, check=False).returncode != 0:
        raise SystemExit(f"The build in {source} has failed.")


def router_of(revision: str) -> Path:
    """Build the router of a commit, and return its program."""
    source = source_of(revision)
    go(source, "build", "-buildvcs=false", "-o", "bin/", "./cmd/qdrouterd")
    return source / "bin" / "qdrouterd"
