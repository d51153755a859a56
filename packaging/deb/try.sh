#!/usr/bin/env bash
# Install the package of dist/, use it through the entry point of the image, purge it, and install it again.
# `make test-deb` runs this, as root. It all happens in namespaces, on a layer in memory over this machine's files.
set -euo pipefail

make_machine() {
  local layer=$1 root=$1/root folder
  mount -t tmpfs layer "$layer"
  mkdir "$root" "$layer"/{upper,work}
  mount -t overlay overlay -o "lowerdir=/,upperdir=$layer/upper,workdir=$layer/work" "$root"
  mount -t proc proc "$root/proc"
  mount --rbind /dev "$root/dev"
  for folder in run etc/wormfs var/lib/wormfs disks/{1,2,3} usr/local/bin mnt opt; do
    mkdir -p "$root/$folder"
    mount -t tmpfs -o mode=755 empty "$root/$folder"
  done
  cp dist/wormfs_*.deb "$root/run/wormfs.deb"
  cp "$0" packaging/container/wormfs-container "$root/usr/local/bin/"
  ip link set lo up
  exec env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/run chroot "$root" try.sh inside
}

install_and_mount() {
  dpkg --install --no-triggers /run/wormfs.deb >/dev/null
  WORMFS_NODE_POLICY_K=2 WORMFS_NODE_POLICY_M=1 wormfs-container node --log-level error &
  node=$!
  wormfs node ready --wait 90
  mount -t wormfs wormfs /mnt
}

try_package() {
  set -E
  trap 'echo "packaging: failed: $BASH_COMMAND" >&2' ERR
  export WORMFS_HOST=127.0.0.1 WORMFS_SERVERS=127.0.0.1 WORMFS_CLUSTER=unix:/run/wormfs/node.sock
  install_and_mount
  [ "$(ps -o user= "$node")" = wormfs ]
  wormfs-container alive
  cp /run/wormfs.deb /mnt/
  # An upgrade of the package ends with this script. The open file goes on in the new mount process.
  { /var/lib/dpkg/info/wormfs.postinst configure 0 | grep '^upgraded /mnt ' && cmp /run/wormfs.deb -; } </mnt/wormfs.deb
  (cd /mnt && ! dpkg --remove wormfs >/dev/null 2>&1)  # refused while the mount is in use
  umount /mnt
  kill "$node" && wait "$node"
  dpkg --purge --no-triggers wormfs >/dev/null 2>&1
  [ ! -e /usr/lib/wormfs ]
  install_and_mount
  cmp /run/wormfs.deb /mnt/wormfs.deb
  umount /mnt
  echo "the package works, and its purge kept the files"
}

case ${1:-} in
  machine) make_machine "$2" ;;
  inside) try_package ;;
  *)
    cd "$(dirname "$0")/../.."
    mkdir -p build/layer
    unshare --mount --net --pid --kill-child packaging/deb/try.sh machine "$PWD/build/layer"
    ;;
esac
