#!/usr/bin/env bash
# Run the commands of the README's quick start. They use /tmp/worm and /mnt/wormfs, so run this within run.sh.
set -euo pipefail
[ -d /.host ] || { echo "usage: tests/kernels/run.sh RELEASE $0" >&2; exit 2; }
cd "$(dirname "$0")/../.."
commands=$(sed -n '/^## Quick start/,/^```$/p' README.md | sed '1,/^```bash/d; $d')
grep -q '^diff ' <<<"$commands" || { echo "the quick start in README.md compares nothing" >&2; exit 1; }
rm -rf /tmp/worm  # a guest sees the one of its host
bash -ec "$commands"
