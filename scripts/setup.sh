#!/usr/bin/env bash
# Set the working copy up on Debian 12 or 13: packages, .venv, locked dependencies, editable install.
# Safe to run again at any time, and quick when there is nothing to do. Needs root or sudo only
# when a Debian package is missing. On a system without apt, it names what you have to install.
set -euo pipefail
cd "$(dirname "$0")/.."

# Nothing of the caller's Python may leak into ours.
unset VIRTUAL_ENV PYTHONPATH PYTHONHOME PYTHONSTARTUP PIP_REQUIRE_VIRTUALENV PIP_TARGET PIP_PREFIX PIP_USER
export PYTHONNOUSERSITE=1 PIP_DISABLE_PIP_VERSION_CHECK=1

packages=(build-essential e2fsprogs fuse3 git iproute2 kmod libfuse3-dev make nftables openssl pkg-config procps rsync
          util-linux xfsprogs)
option=${1:-}  # --browser: also the browser, the file servers, the login provider and the S3 clients of `make test`; --all: also what only `make test-all` needs
[ -z "$option" ] || packages+=(chromium-headless-shell curl fonts-inter python3-dev python3-venv rclone restic)
[ "$option" != --all ] || packages+=(libhdf5-dev)  # h5py has no wheel for this Python
stamp=.venv/wormfs-setup
say() { printf 'setup: %s\n' "$*"; }
fail() { printf 'setup: %s\n' "$*" >&2; exit 1; }

# Run a command whose output matters only when it fails.
quietly() {
  local log; log=$(mktemp)
  if ! "$@" >"$log" 2>&1 </dev/null; then
    cat "$log" >&2
    rm -f "$log"
    fail "failed, its output is above: $*"
  fi
  rm -f "$log"
}

has() { command -v "$1" >/dev/null; }
has_apt() { has apt-get && has dpkg-query; }

missing=()
if has_apt; then
  for package in "${packages[@]}"; do
    state=$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null || true)
    [ "$state" = installed ] || missing+=("$package")
  done
fi
if [ ${#missing[@]} -gt 0 ]; then
  sudo=()
  if [ "$(id -u)" != 0 ]; then
    has sudo || fail "these Debian packages are missing: ${missing[*]}; run as root, or install sudo"
    sudo=(sudo)
  fi
  say "installing Debian packages: ${missing[*]}"
  quietly "${sudo[@]}" apt-get update -q
  quietly "${sudo[@]}" env DEBIAN_FRONTEND=noninteractive \
    apt-get install -y -q --no-install-recommends "${missing[@]}"
fi

# Without apt we install nothing. One message names all that the build and a mount need.
check_needs() {
  local needs=() tool lacking=()
  has "${CC:-cc}" || needs+=('a C compiler (gcc)')
  has pkg-config || needs+=(pkg-config)
  pkg-config --atleast-version=3.14 fuse3 2>/dev/null || needs+=('libfuse 3.14 or newer with its headers (fuse3-devel)')
  has fusermount3 || needs+=('fusermount3 (fuse3)')
  if [ -z "$python" ]; then
    needs+=("Python $wanted_python or newer with its headers")
  else
    [ -f "$("$python" -c 'import sysconfig; print(sysconfig.get_path("include"))')/Python.h" ] ||
      needs+=("the headers of $python")
    "$python" -c 'import ensurepip, venv' 2>/dev/null || needs+=("the modules venv and ensurepip of $python")
  fi
  [ ${#needs[@]} = 0 ] || fail "install these with your package manager, then try again:$(printf '\n  %s' "${needs[@]}")"
  for tool in git ip mkfs.ext4 mkfs.xfs nft openssl ps rsync unshare; do
    PATH=$PATH:/usr/sbin:/sbin has $tool || lacking+=("$tool")
  done
  [ ${#lacking[@]} = 0 ] || say "some tests need these programs, which are missing: ${lacking[*]}"
}

# Without etcd all works but clusters on etcd.
get_etcd() { scripts/get_etcd.sh .venv/bin/etcd || has etcd || say "clusters on etcd cannot be tried here"; }

# Tests have no network. These packages are only unpacked: their services would start.
get_test_servers() {
  [ -z "$option" ] || ! has_apt || quietly scripts/get_file_servers.sh .venv/file-servers
  [ "$option" = --all ] && has_apt && [ ! -d .venv/servers ] || return 0
  local folder; folder=$(mktemp -d)
  (cd "$folder" && quietly apt-get download -q prometheus nginx)
  for package in "$folder"/*.deb; do dpkg -x "$package" .venv/servers; done
  rm -rf "$folder"
}

# The OpenID Connect provider that tests log in at.
get_test_provider() {
  local folder=.venv/oidc-provider source=tests/oidc/provider
  [ -n "$option" ] && ! cmp -s $source/package-lock.json $folder/installed || return 0
  has npm || { say "the tests of OpenID Connect need Node.js 26 and npm"; return 0; }
  mkdir -p $folder
  cp $source/package{,-lock}.json $folder
  (cd $folder && quietly npm ci --ignore-scripts --no-audit --no-fund)
  cp $source/package-lock.json $folder/installed
}

# The clients of tests/s3/test_default_settings.py. They stay apart from the locked dependencies.
get_s3_clients() {
  local folder=.venv/s3-clients source=tests/s3/clients wanted
  [ "$option" = --all ] || return 0
  wanted=$(cat $source/{package-lock.json,requirements.txt} | sha256sum)
  if [ "$(cat $folder/installed 2>/dev/null)" != "$wanted" ]; then
    has npm || { say "the tests with S3 clients need Node.js 26 and npm"; return 0; }
    rm -rf $folder
    mkdir -p $folder
    cp $source/package{,-lock}.json $folder
    (cd $folder && quietly npm ci --ignore-scripts --no-audit --no-fund)
    quietly .venv/bin/python -m pip install --no-deps --target $folder/python -r $source/requirements.txt
    printf '%s\n' "$wanted" >$folder/installed
  fi
  # Debian 12 has no package of MinIO's mc. Without it one test is skipped.
  [ -d $folder/mc ] || ! has micromamba ||
    quietly micromamba create -y -p "$PWD/$folder/mc" --override-channels -c conda-forge minio-client
}

# dask and xarray, for tests/library/test_dask.py.
get_dask() {
  local folder=.venv/dask-packages source=tests/library/requirements.txt
  [ "$option" = --all ] && ! cmp -s $source $folder/installed || return 0
  rm -rf $folder
  CFLAGS="-O0 -g0" quietly .venv/bin/python -m pip install --no-deps --target $folder -r $source
  cp $source $folder/installed
}

# Build the compiled extensions again, if a source is newer.
build_extensions() {
  local built is_current=1
  for built in fuse_client/native/requests.*.so wormfs/{rpc/native_records,metadata/native_pages,native/library}.*.so; do
    [ -f "$built" ] && [ -z "$(find fuse_client wormfs -name '*.[ch]' -newer "$built" -print -quit)" ] || is_current=
  done
  [ -z "$is_current" ] || return 0
  quietly .venv/bin/python setup.py build_ext --inplace --force
}

wanted_python=$(<.python-version)
new_enough() { "$1" -c "import sys; raise SystemExit(sys.version_info < (${wanted_python/./, }))" 2>/dev/null; }
python=
for name in python3 "python$wanted_python"; do
  # Not a version manager's link, which may lie in a home folder: nodes and tests also run as other users.
  ! new_enough "$name" || python=$("$name" -c 'import os, sys; print(os.path.realpath(sys._base_executable))')
done
has_apt || check_needs
[ -n "$python" ] || fail "Python $wanted_python is needed, which Debian 12 and 13 lack: install it, and put python$wanted_python on the PATH"

# The stamp names all that the environment was made from, the folder too: a venv cannot be moved.
wanted=$( { pwd -P; "$python" -c 'import sys; print(sys.version)'; pkg-config --modversion fuse3
            cat requirements.lock pyproject.toml setup.py scripts/{setup,get_etcd}.sh; } | sha256sum)
if [ "$(cat $stamp 2>/dev/null)" = "$wanted" ] && .venv/bin/python -c 'import wormfs' 2>/dev/null; then
  [ -x .venv/bin/etcd ] || has etcd || get_etcd
  build_extensions
  get_test_servers
  get_test_provider
  get_s3_clients
  get_dask
  exit 0
fi
# A venv of another Python or folder is of no use; one of ours is brought up to date instead.
if [ -d .venv ] && [[ $(head -1 .venv/bin/pip 2>/dev/null) != "#!$(pwd -P)/.venv/bin/python"* ]]; then
  rm -rf .venv
fi
# After an upgrade of the system's Python, the venv has no libraries for it.
if ! { new_enough .venv/bin/python && .venv/bin/python -c 'import pip' 2>/dev/null; }; then
  rm -rf .venv
  say "making the virtual environment .venv with $python"
  "$python" -m venv .venv
fi
say "installing the locked dependencies"
quietly .venv/bin/python -m pip install -r requirements.lock
# pip may have kept a pyfuse3 that it built with another libfuse.
.venv/bin/python -c 'import pyfuse3' 2>/dev/null ||
  quietly .venv/bin/python -m pip install --force-reinstall --no-cache-dir --no-deps -c requirements.lock pyfuse3
rm -f fuse_client/native/requests*.so wormfs/*/native_*.so wormfs/native/*.so  # they may be built for another Python
quietly .venv/bin/python -m pip install --no-deps --no-build-isolation -e .
get_etcd
get_test_servers
get_test_provider
get_s3_clients
get_dask
printf '%s\n' "$wanted" >$stamp
say "done"
