#!/usr/bin/env bash
# Unpack the program etcd from Debian's package etcd-server. Installing the package would start a service of its own.
#   get_etcd.sh [FILE]        the newest 3.5 of Debian, as FILE (.venv/bin/etcd); it never replaces a newer one
#   get_etcd.sh FILE RELEASE  that of this Debian release, such as bookworm
# It downloads from this machine's mirror, checks Debian's signatures, needs no root, and leaves apt's lists alone.
set -euo pipefail
target=${1:-$(dirname "$0")/../.venv/bin/etcd}
own_release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release 2>/dev/null || true)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

say() { printf 'setup: %s\n' "$*" >&2; }
version_of() { "$1" --version 2>/dev/null | sed -n 's/^etcd Version: //p' || true; }

# Unpack the package of the release $1, or without one that of this machine's own sources. Fails unless etcd runs here,
# and its version begins with $2: after a newer series has run, there is no way back to the last release.
unpack() (
  folder=$(mktemp -d -p "$work")
  "$(dirname "$0")/unpack_debian.sh" "$folder" "$1" etcd-server && "$folder/usr/bin/etcd" --version &&
    [[ $(version_of "$folder/usr/bin/etcd") == "${2:-}"* ]] && mv "$folder/usr/bin/etcd" "$work"
) >"$work/log" 2>&1 </dev/null

why() { grep -m 1 '^E:' "$work/log" || tail -n 1 "$work/log"; }

had=$(version_of "$target")
if ! command -v apt-get >/dev/null; then
  [ -n "$had" ] || say "this system has no apt: for clusters on etcd, put etcd 3.5 (3.5.24 or newer) on PATH"
elif [ $# -ge 2 ]; then
  unpack "$2" || say "etcd of Debian $2 cannot be downloaded ($(why))"
elif unpack forky 3.5.; then
  : # Debian 12 has etcd 3.4, which has reached its end of life, and the 3.5.16 of Debian 13 has known bugs.
elif [ "$own_release" = bookworm ] && unpack trixie; then
  say "etcd 3.5 of Debian 14 cannot be downloaded; that of Debian 13 is good for tests only"
else
  [ "$own_release" != bookworm ] || say "etcd 3.5 of Debian 13 cannot be downloaded ($(why)); to try again, run $0"
  unpack '' || say "the package etcd-server cannot be downloaded ($(why))"
fi

# An older etcd may refuse the data of a newer one.
got=$(version_of "$work/etcd")
if [ -n "$got" ] && dpkg --compare-versions "$got" gt "${had:-0}"; then
  install -D -m 755 "$work/etcd" "$target.new"
  mv -f "$target.new" "$target"
  say "unpacked the program etcd $got"
fi
[ -x "$target" ]
