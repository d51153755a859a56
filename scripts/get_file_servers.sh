#!/usr/bin/env bash
# Unpack Debian's Samba, NFS-Ganesha and their clients into a folder, with the dependencies that this machine lacks.
# Installing them would enable services that listen on the network. tests/exports/file_server.py runs them.
set -euo pipefail
target=${1:?usage: get_file_servers.sh FOLDER}
[ ! -d "$target" ] || exit 0

packages=(samba samba-common samba-vfs-modules smbclient nfs-ganesha nfs-ganesha-vfs libnfs-utils acl)
folder=$(mktemp -d)
trap 'rm -rf "$folder" "$target.new"' EXIT
download() {
  local needed
  needed=$(apt-get install --simulate --reinstall --no-install-recommends "${packages[@]}" | awk '$1 == "Inst" {print $2}') &&
    (cd "$folder" && xargs apt-get download -q <<<"$needed")
}
if ! download; then  # the package lists may be missing, or old
  if [ "$(id -u)" = 0 ]; then apt-get update -q; else sudo apt-get update -q; fi
  download
fi
for merged in bin sbin lib; do
  mkdir -p "$target.new/usr/$merged"
  ln -sfn "usr/$merged" "$target.new/$merged"
done
for package in "$folder"/*.deb; do
  dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$target.new"
done
find "$target.new" -type f -perm /6000 -exec chmod ug-s {} +
mv "$target.new" "$target"
