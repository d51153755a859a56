#!/usr/bin/env bash
# Run a command on a copy of this working copy in a minimal Debian system. Needs root and debootstrap.
#   try_debian.sh RELEASE [COMMAND...]   such as: try_debian.sh trixie make test-release
# The default command is `make setup demo deb`. The system is made once, from this machine's mirror, in
# ROOTS/RELEASE (ROOTS: /var/tmp/wormfs-roots); its copy is /source. Mounts and processes end with the command.
. "$(dirname "$0")/common.sh"

[ $# -gt 0 ] || fail "name a release of Debian, such as bookworm (12) or trixie (13)"
release=$1
root=${ROOTS:-/var/tmp/wormfs-roots}/$release
shift
[ $# -gt 0 ] || set -- make setup demo deb

if [ ! -x "$root/usr/bin/make" ]; then
  # shellcheck disable=SC2016  # apt expands it
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
  [ -n "$mirror" ] || fail "apt knows no mirror of Debian: run \`apt-get update\`"
  mkdir -p "$root"
  debootstrap --variant=minbase --include=ca-certificates,make "$release" "$root" "$mirror"
fi
# The system reaches its mirror and the package index as this machine does.
cp -L /etc/resolv.conf /etc/hosts "$root/etc/"
cp -L /etc/ssl/certs/ca-certificates.crt "$root/etc/ssl/host-certificates.crt"
apt-config dump Acquire | grep -iE 'proxy|::Check-' >"$root/etc/apt/apt.conf.d/99host" || true
# Debian's own Python is too old, so the system also gets this one.
export LENT_PYTHON=$("$python" -c 'import os, sys; print(os.path.realpath(sys.base_prefix))')
mkdir -p "$root/source" "$root$LENT_PYTHON"
rsync -a --delete --exclude=/{.venv,build,dist} --filter=':- .gitignore' ./ "$root/source/"

# shellcheck disable=SC2016  # the inner shell expands these
exec unshare --mount --pid --fork --kill-child bash -ec '
  mount --bind "$0" "$0" && cd "$0"
  mount -t proc proc proc && mount --rbind /dev dev && mount --rbind /sys sys
  mount --bind -o ro "$LENT_PYTHON" ".$LENT_PYTHON"
  exec chroot . env -i -C /source HOME=/root LANG=C.UTF-8 PATH="/usr/sbin:/usr/bin:$LENT_PYTHON/bin" \
    PIP_CERT=/etc/ssl/host-certificates.crt ${PIP_INDEX_URL:+"PIP_INDEX_URL=$PIP_INDEX_URL"} \
    bash -c "\"\$@\"; exit" - "$@"' "$root" "$@"  # bash stays as process 1, and reaps daemons
