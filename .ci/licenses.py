"""Prints the third-party software in a release, with the texts of its licences: `python3 .ci/licenses.py FEATURES`.

The texts are the packages' own files. A crate's `license` field alone would miss the C libraries that it bundles.
"""

import html
import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
VENDOR = ROOT / "src/server/console/assets/vendor"
LICENSE_FILE = re.compile(r"(licen[cs]es?|unlicense|copying|copyright|notice)([-._].*)?(?<!\.rs|\.pm)", re.IGNORECASE)
#: Parts of bundled C libraries that are not compiled, and Zstandard's GPL, to which its BSD licence is the alternative.
NOT_USED = re.compile(r"(^|/)(contrib|debian|external|packaging|zlib-ng)/|^zstd/COPYING$")
HEAD = """\
Third-party software in Embergrid

The first part lists the crates from which the binary, the Python extension and the example processors are built on this
platform, build tools included; Rust's standard library; the console's JavaScript; and the example data. The second part has
their licences and notices, and those of the C libraries that the crates bundle. Above each text are the files that contain it.
"""


class Component(NamedTuple):
    name: str
    license: str
    #: The texts of its licences and notices, by their provenance.
    texts: dict[str, str]


def run(*command):
    return subprocess.check_output(command, cwd=ROOT, text=True)


def license_files(directory):
    paths = (path for path in sorted(directory.rglob("*")) if path.is_file() and LICENSE_FILE.fullmatch(path.name))
    named = ((str(path.relative_to(directory)), path) for path in paths)
    return {name: path.read_text("utf-8") for name, path in named if not NOT_USED.search(name)}


def packages(manifest, *options):
    """The third-party packages of a build. `cargo metadata` alone would add those of tests, and of unused features."""
    options = ("--locked", "--manifest-path", manifest, *options)
    tree = run("cargo", "tree", "--edges", "normal,build", "--prefix", "none", *options)
    built = {tuple(line.split()[:2]) for line in tree.splitlines()}
    known = json.loads(run("cargo", "metadata", "--format-version", "1", "--filter-platform", "host-tuple", *options))
    return [it for it in known["packages"] if it["source"] and (it["name"], f"v{it['version']}") in built]


def crates(features):
    built = packages("Cargo.toml", "--features", features)
    built += packages("python/Cargo.toml") + packages("models/processors/Cargo.toml")
    by_name = {f"{it['name']} {it['version']}": it for it in built}
    files = {name: license_files(Path(it["manifest_path"]).parent) for name, it in by_name.items()}
    for name, package in sorted(by_name.items()):
        siblings = [other for other, it in by_name.items() if it["repository"] == package["repository"] is not None]
        texts = files[name] or substitute(name, package, {other: files[other] for other in siblings})
        yield Component(name, package["license"], texts)


def substitute(name, package, siblings):
    """The texts for a crate that was published without any: those of a crate from its repository, or the standard text."""
    license = package["license"]
    for sibling, texts in siblings.items():
        if texts:
            return {f"{path} of {sibling}": text for path, text in texts.items()}
    if "Apache-2.0" in re.split(" OR |/", license):
        return {"no file; the standard text of Apache-2.0": (ROOT / "LICENSE").read_text("utf-8")}
    if license == "MIT" and package["authors"]:
        sample = min(VENDOR.glob("preact*/LICENSE")).read_text("utf-8")
        terms = sample[sample.index("Permission is hereby granted") :]
        return {"no file; the standard text of MIT": f"Authors: {', '.join(package['authors'])}\n\n{terms}"}
    raise SystemExit(f"{name} ({license}) has no licence file: give `substitute` in .ci/licenses.py its text")


def standard_library():
    page = Path(run("rustc", "--print", "sysroot").strip()) / "share/doc/rust/COPYRIGHT-library.html"
    text = re.sub(r"\n\s*\n", "\n\n", html.unescape(re.sub("<[^>]*>", "", page.read_text("utf-8"))))
    yield Component(f"Rust's standard library {run('rustc', '--version').split()[1]}", "MIT OR Apache-2.0", {page.name: text})


def vendored():
    for directory in sorted(VENDOR.iterdir()):
        yield Component(f"{directory.name} (JavaScript)", "see its text", {"LICENSE": (directory / "LICENSE").read_text("utf-8")})
    yield Component("Example data", "CC-BY-4.0", {"models/NOTICE": (ROOT / "models/NOTICE").read_text("utf-8")})


def main(features):
    components = [*crates(features), *standard_library(), *vendored()]
    print(HEAD)
    # Hundreds of crates have the same text, but for white space.
    copies = defaultdict(list)
    for component in components:
        print(f"{component.name}: {component.license}")
        for provenance, text in component.texts.items():
            copies[" ".join(text.split())].append((f"{component.name}: {provenance}", text))
    for same in copies.values():
        provenances, texts = zip(*same, strict=True)
        print("", "=" * 100, *provenances, "-" * 100, texts[0].strip("\n"), sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
