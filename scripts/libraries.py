#!/usr/bin/python3
"""Describes the libraries in fleet and fleetd.

usage: libraries.py licences              their licence texts, which must come with the binaries
       libraries.py sbom PACKAGE PROGRAM  a CycloneDX 1.3 document of one program

Compiling cargo-cyclonedx for the second would delay the first packages by minutes.
"""

import json
import pathlib
import re
import subprocess
import sys
import urllib.parse
from typing import Any

Crate = dict[str, Any]
Key = tuple[str, str]  # a name and a version


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, "--locked"], stdout=subprocess.PIPE, text=True, check=True).stdout


def all_crates() -> dict[Key, Crate]:
    return {(it["name"], it["version"]): it for it in json.loads(cargo("metadata", "--format-version", "1"))["packages"]}


def dependencies(edges: str, *packages: str) -> dict[Key, set[Key]]:
    """Returns the packages and all that they need on this machine, each with its direct dependencies."""
    graph: dict[Key, set[Key]] = {}
    path: list[Key] = []
    tree = cargo("tree", *(f"--package={it}" for it in packages), "--edges", edges, "--prefix", "depth")
    for depth, name, version in re.findall(r"^(\d+)(\S+) v(\S+)", tree, re.MULTILINE):
        path[int(depth) :] = [(name, version)]
        graph.setdefault(path[-1], set())
        if len(path) > 1:
            graph[path[-2]].add(path[-1])
    return graph


def licences() -> None:
    linked = dependencies("normal,no-proc-macro", "fleetd", "fleet-client")
    users: dict[str, set[str]] = {}
    for key, crate in all_crates().items():
        if not crate["source"] or key not in linked:
            continue
        # Crates that contain a C library have its licence in a subdirectory.
        root = pathlib.Path(crate["manifest_path"]).parent
        files = [file for file in sorted([*root.glob("*"), *root.glob("*/*")]) if file.is_file()]
        names = ("LICENSE", "LICENCE", "COPYRIGHT", "NOTICE")
        texts = [file.read_text(errors="replace").strip() for file in files if file.name.upper().startswith(names)]
        for text in texts or [f"Licensed under {crate['license']}."]:
            users.setdefault(text, set()).add(" ".join(key))
    for file in sorted(pathlib.Path("node/dashboard/pages/vendor").glob("*.LICENSE")):
        users.setdefault(file.read_text().strip(), set()).add(file.stem)
    for text, crates in users.items():
        print("=" * 80, *sorted(crates), "", text, "", sep="\n")


def purl(key: Key) -> str:
    return f"pkg:cargo/{key[0]}@{urllib.parse.quote(key[1])}"


def sbom(package: str, program: str) -> None:
    graph, crates = dependencies("normal,build", package), all_crates()
    locked = re.findall(r'name = "(.*)"\nversion = "(.*)"\nsource = .*\nchecksum = "(.*)"', pathlib.Path("Cargo.lock").read_text())
    checksums = {(name, version): checksum for name, version, checksum in locked}

    def component(key: Key) -> dict[str, Any]:
        licence = crates[key]["license"]
        return {
            "type": "library",
            "bom-ref": purl(key),
            "name": key[0],
            "version": key[1],
            "purl": purl(key),
            "hashes": [{"alg": "SHA-256", "content": checksums[key]}] if key in checksums else [],
            # Old crates separate the alternatives with a slash.
            "licenses": [{"expression": re.sub(" */ *", " OR ", licence)}] if licence else [],
        }

    root, *others = graph
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.3",
        "version": 1,
        "metadata": {"component": component(root) | {"type": "application", "name": program}},
        "components": [component(it) for it in sorted(others)],
        "dependencies": [{"ref": purl(it), "dependsOn": sorted(map(purl, graph[it]))} for it in sorted(graph)],
    }
    print(json.dumps(document, indent=2))


if sys.argv[1:] == ["licences"]:
    licences()
elif sys.argv[1:2] == ["sbom"] and len(sys.argv) == 4:
    sbom(*sys.argv[2:])
else:
    sys.exit(__doc__)
