#!/usr/bin/env bash
# Run the tests of the data threads with a sanitizer, in a copy of the sources.
#   scripts/sanitize.sh [address|thread] [pytest's arguments]      address also finds undefined behaviour
set -euo pipefail
cd "$(dirname "$0")/.."
python=$PWD/.venv/bin/python
case ${1:-address} in
  address) checks=address,undefined runtime=libasan.so ;;
  thread) checks=thread runtime=libtsan.so ;;
  *) sed -n '2,3s/^# //p' "$0" >&2; exit 2 ;;
esac
shift || true
[ $# -gt 0 ] || set -- tests/unit/native tests/unit/rpc -m '' -k 'test_links or test_plans or test_reads or test_writes or test_ciphers or threads'

copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cp -a wormfs fuse_client tests benches scripts pyproject.toml "$copy"
cd "$copy"
read -r headers suffix < <("$python" -c 'import sysconfig as s; print(s.get_path("include"), s.get_config_var("EXT_SUFFIX"))')
build() {
  gcc -shared -fPIC -g -O1 -fno-omit-frame-pointer -Wall -Werror -fsanitize=$checks -fno-sanitize-recover=all \
    -I"$headers" -o "$1$suffix" "${@:2}"
}
build wormfs/native/library -fvisibility=hidden wormfs/native/*.c
build wormfs/rpc/native_records wormfs/rpc/native_records.c

# Python never frees some of its memory. The runtimes of GCC 12 fail with the random addresses of newer kernels.
export ASAN_OPTIONS=detect_leaks=0 TSAN_OPTIONS="halt_on_error=1 die_after_fork=0" PYTHONMALLOC=malloc
setarch -R env LD_PRELOAD="$(gcc -print-file-name=$runtime)" "$python" -m pytest -q --capture=sys "$@"
