#!/usr/bin/env bash
# Unpack Debian packages into a folder, without installing them.
#   unpack_debian.sh FOLDER RELEASE PACKAGE...    RELEASE: such as bookworm; empty for this machine's own sources
# It downloads from this machine's mirror, checks Debian's signatures, needs no root, and leaves apt's lists alone.
set -euo pipefail
[ $# -ge 3 ] || { echo "usage: $0 FOLDER RELEASE PACKAGE..." >&2; exit 2; }
folder=$(realpath -m "$1") release=$2
shift 2
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
own_release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release 2>/dev/null || true)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial "$folder"

cat >apt.conf <<CONF
Dir::State::lists "$PWD/lists"; Dir::State::status "/dev/null"; Dir::Cache "$PWD";
Acquire::Retries "2"; Acquire::http::Timeout "20"; Acquire::Languages "none";
Acquire::AllowInsecureRepositories "false"; APT::Get::AllowUnauthenticated "false";
#clear APT::Update;
CONF
if [ -n "$release" ]; then
  # This machine's sources of Debian packages, with the wanted release instead of its own.
  # shellcheck disable=SC2016  # apt expands these
  apt-get indextargets --no-release-info --format '$(REPO_URI) $(RELEASE) $(COMPONENT)' 'Created-By: Packages' |
    sed -nE "s,^(\S+) ($own_release|(old)*stable)(-security)? main$,deb [signed-by=$keyring] \1 $release\4 main,p" |
    sort -u >sources.list
  cat >>apt.conf <<CONF
Dir::Etc::sourcelist "$PWD/sources.list"; Dir::Etc::sourceparts "-";
Dir::Etc::preferences "-"; Dir::Etc::preferencesparts "-"; APT::Default-Release "";
CONF
fi
apt-get -c apt.conf -q update || true  # one source may fail while another has the packages
apt-get -c apt.conf -q download "$@"
for package in ./*.deb; do dpkg -x "$package" "$folder"; done
