# shellcheck shell=bash disable=SC2034
# Sourced by the scripts of packaging/. They run in the root of the repository, and write to build/ and dist/.
set -euo pipefail
shopt -s inherit_errexit
cd "$(dirname "${BASH_SOURCE[0]}")/.."
umask 022
unset VIRTUAL_ENV PYTHONPATH PYTHONHOME
export PYTHONNOUSERSITE=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_ROOT_USER_ACTION=ignore

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml)
python=$PWD/.venv/bin/python
# Files in packages get the time of the last commit.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

fail() { echo "packaging: $*" >&2; exit 1; }

# install_into FOLDER LOCK_FILE WHEEL: a new virtual environment with the wheel, and with only what it needs.
install_into() {
  "$python" -m venv --clear --without-pip "$1"
  "$python" -m pip --python "$1/bin/python" install -qq --no-compile --constraint "$2" "$3"
}

# build_wheel FOLDER: build the wheel for $python into this folder, in the place of an earlier one.
build_wheel() (
  # setuptools keeps files of earlier builds in the source folder, and packs them: so build from a copy.
  copy=$(mktemp -d)
  trap 'rm -rf "$copy"' EXIT
  tar -c --exclude=__pycache__ --exclude='*.so' \
    wormfs fuse_client pyproject.toml setup.py MANIFEST.in README.md LICENSE | tar -x -C "$copy"
  rm -f "$1"/wormfs-*.whl
  CFLAGS="-O2 -g0 ${CFLAGS:-}" "$python" -m pip wheel --quiet --no-deps --no-build-isolation --wheel-dir "$1" "$copy" >&2
)
