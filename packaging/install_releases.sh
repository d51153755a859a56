#!/usr/bin/env bash
# Install two versions side by side, for tests/release. `make test-release` runs this.
#   build/releases/new   the wheel of this working copy
#   build/releases/old   the release that packaging/last-release names, with the dependencies of its lock file
#                        and with the etcd that it shipped, on Debian's Python
. "$(dirname "$0")/common.sh"

# WORMFS_TEST_RELEASE chooses an earlier line of the file.
read -r old_version commit < <(grep "^${WORMFS_TEST_RELEASE:-}" packaging/last-release) ||
  fail "packaging/last-release has no release $WORMFS_TEST_RELEASE"
releases=$PWD/build/releases
has_commit() { git cat-file -e "$commit^{commit}" 2>/dev/null; }

install_old() {
  local source=$releases/old-source
  [ "$(cat "$releases/old/commit" 2>/dev/null)" != "$commit" ] || [ -L "$releases/old/bin/etcd" ] || return 0
  rm -rf "$source" "$releases/old"
  if ! has_commit && [ "$(git rev-parse --is-shallow-repository 2>/dev/null)" != false ]; then
    GIT_TERMINAL_PROMPT=0 timeout 60 git fetch --quiet --depth 1 origin "$commit" 2>/dev/null || {
      echo "packaging: THE UPGRADE IS NOT TESTED: this copy lacks the history with release $old_version" \
        "(commit $commit); use a full clone, or run \`git fetch --unshallow\`" >&2
      return 0
    }
  fi
  has_commit || fail "packaging/last-release names commit $commit, which this repository does not have"
  mkdir -p "$source"
  git archive "$commit" | tar -x -C "$source"
  # An optimized pyfuse3 takes a minute to build.
  /usr/bin/python3 -m venv "$releases/old"
  CFLAGS="-O0 -g0" "$releases/old/bin/pip" install -qq --no-cache-dir --constraint "$source/requirements.lock" "$source"
  case $old_version in 0.[34].*) debian=bookworm ;; 0.5.*) debian=trixie ;; *) debian=forky ;; esac
  scripts/get_etcd.sh "$releases/old/bin/etcd" $debian || fail "the test of the upgrade needs the etcd of Debian $debian"
  rm -rf "$source"
  echo "$commit" >"$releases/old/commit"
}

trap wait EXIT
install_old &
wheel=$(packaging/build_wheel.sh)
install_into "$releases/new" requirements.lock "$wheel"
ln -s "$PWD/.venv/bin/etcd" "$releases/new/bin/"
wait $!
