#!/usr/bin/env bash
# Run a command as root on the kernel of a Debian release, and exit with its exit code.
#   run.sh RELEASE COMMAND...    RELEASE: bookworm (Linux 6.1) or trixie (6.12)
# The kernel is Debian's user-mode Linux: an ordinary process with one processor, which needs neither KVM nor root.
# The command sees this machine's files, but its changes end with it. Its only network is its own loopback.
# It gets PATH and all WORMFS_ variables. WORMFS_KERNEL_LIMIT: the seconds after which it is killed (3600).
set -euo pipefail
fail() { printf 'kernel: %s\n' "$*" >&2; exit 125; }
[ $# -ge 2 ] || fail "usage: $0 RELEASE COMMAND..."
release=$1 limit=${WORMFS_KERNEL_LIMIT:-3600}
shift
[[ $release =~ ^[a-z]+$ ]] || fail "$release is not the code name of a Debian release; try bookworm or trixie"
[ "$(uname -m)" = x86_64 ] || fail "user-mode Linux needs an x86-64 machine; run the tests in a virtual machine instead"
export PATH=$PATH:/usr/sbin:/sbin
command -v modprobe >/dev/null || fail "modprobe is missing; install kmod"
root=$(cd "$(dirname "$0")/../.." && pwd -P)
kernel=$root/.venv/kernels/$release
work=$(mktemp -d /tmp/wormfs-kernel.XXXXXX)  # the kernel's command line takes no path with spaces
guest=
# The guest's processes and threads are processes of this machine, all in the session of the first one.
end_guest() { [ -z "$guest" ] || ps -o pid= --sid "$guest" | xargs -r kill -KILL 2>/dev/null || true; }
trap 'end_guest; rm -rf "$work" "$kernel.$$"' EXIT

if [ ! -d "$kernel" ]; then
  "$root/scripts/unpack_debian.sh" "$kernel.$$" "$release" user-mode-linux libc6 >"$work/log" 2>&1 </dev/null ||
    fail "the kernel of Debian $release cannot be downloaded: $(tail -n 1 "$work/log")"
  # A newer release's kernel needs its own C library, and fails as an argument of the loader. So it gets the loader's
  # relative path, which is as long as the usual one.
  ln -sr "$(find "$kernel.$$" -name libc.so.6 -printf %h)" "$kernel.$$/libc"
  LC_ALL=C sed -i '0,\,/lib64/ld-linux,s,,./libc/ld-linux,' "$kernel.$$/usr/bin/linux.uml"
  mv -T "$kernel.$$" "$kernel" 2>/dev/null || [ -d "$kernel" ]  # another run may have been quicker
fi

truncate -s 32G "$work/disk"
mkfs.ext4 -q -J size=16 -E lazy_itable_init=1,lazy_journal_init=1 "$work/disk"
# shellcheck disable=SC2034  # for init.sh
folder=$(pwd -P) command=("$@")
declare -p PATH "${!WORMFS_@}" kernel folder command >"$work/job"

cp "$root/tests/kernels/init.sh" "$work"
"${CC:-cc}" -O2 -shared -fPIC -o "$work/long_xsave.so" "$root/tests/kernels/long_xsave.c"
mkfifo "$work/console"
cat "$work/console" &
# Each system call of the guest switches between processes, which is much quicker on one processor.
processor=$(cut -d ' ' -f 39 /proc/self/stat)
# TMPDIR holds the guest's memory.
TMPDIR=${WORMFS_KERNEL_MEMORY:-/dev/shm} setsid setpriv --pdeathsig TERM taskset -c "$processor" setarch -R \
  env -C "$kernel" LD_LIBRARY_PATH=libc LD_PRELOAD="$work/long_xsave.so" usr/bin/linux.uml \
  mem=3G rootfstype=hostfs ro "ubd0=$work/disk" "uml_dir=$work" con=null ssl=null con0=null,fd:1 con1=null,fd:3 \
  init=/bin/bash -- "$work/init.sh" "$work/job" </dev/null >"$work/log" 2>&1 3>"$work/console" &
guest=$!
disown $guest
timeout "$limit" tail --pid=$guest -s 0.2 -f /dev/null &
wait $! || true
end_guest
guest=
wait
code=$(sed -nE 's/.*the command exited with ([0-9]+).*/\1/p' "$work/log")
[ -n "$code" ] || { tail -n 40 "$work/log" >&2; fail "the kernel of $release failed, or still ran after $limit s"; }
exit "$code"
