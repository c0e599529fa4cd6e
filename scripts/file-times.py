"""Lets working trees share one target directory, although cargo compares the times of files and not their content.

  file-times.py save RECORD      records the content and the time of each file of this working tree
  file-times.py restore RECORD   if RECORD is from another tree, gives equal files their recorded time, and all others
                                 the current time

Without this, a new clone compiles everything again, and an old one runs the programs of the tree that was built last.
`restore` removes RECORD, so that after a killed run nothing counts as equal.
"""
import hashlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], check=True, capture_output=True, text=True).stdout


def tree() -> str:
    """Differs also for a new clone at the same path."""
    return subprocess.check_output(["stat", "--format=%n %i %w", os.getcwd()], text=True)


def contents() -> Iterator[tuple[Path, str]]:
    """Yields each file and directory with a hash of what a build can depend on. Build scripts watch directories."""
    listed = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    files = {path for path in map(Path, listed) if path.is_file()}
    for path in files | {parent for file in files for parent in file.parents}:
        content = path.read_bytes() if path in files else repr(sorted(os.listdir(path))).encode()
        if b'env!("CARGO_MANIFEST_DIR")' in content:
            content += os.getcwdb()
        yield path, hashlib.sha256(content).hexdigest()


def save(record: Path) -> None:
    files = {str(path): [digest, path.stat().st_mtime_ns] for path, digest in contents()}
    partial = record.with_suffix(".new")
    partial.write_text(json.dumps({"tree": tree(), "files": files}))
    partial.rename(record)


def restore(record: Path) -> None:
    saved = json.loads(record.read_text()) if record.exists() else {"tree": "", "files": {}}
    record.unlink(missing_ok=True)
    if saved["tree"] == tree():
        return
    for path, digest in contents():
        saved_digest, time = saved["files"].get(str(path), ("", 0))
        if digest == saved_digest:
            os.utime(path, ns=(time, time))
        else:
            os.utime(path)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["save", name]:
            save(Path(name))
        case ["restore", name]:
            restore(Path(name))
        case _:
            sys.exit(__doc__)
