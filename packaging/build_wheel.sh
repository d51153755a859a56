#!/usr/bin/env bash
# Build the wheel into dist/, and print its path. `make wheel` runs this.
. "$(dirname "$0")/common.sh"

build_wheel dist
cp requirements.lock dist/constraints.txt
ls dist/wormfs-*.whl
