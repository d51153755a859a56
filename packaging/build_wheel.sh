#!/usr/bin/env bash
# Build the wheel into dist/, and print its path. `make wheel` runs this.
. "$(dirname "$0")/common.sh"

# setuptools keeps files of earlier builds in the source folder, and packs them: so build from a copy.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
tar -c --exclude=__pycache__ --exclude='*.so' \
  wormfs fuse_client pyproject.toml setup.py MANIFEST.in README.md LICENSE | tar -x -C "$copy"
rm -f dist/wormfs-*.whl
CFLAGS="-O2 -g0 ${CFLAGS:-}" "$python" -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir dist "$copy" >&2
cp requirements.lock dist/constraints.txt
ls dist/wormfs-*.whl
