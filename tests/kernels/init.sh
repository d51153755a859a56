#!/bin/bash
# The first process of a kernel that run.sh boots. $1 is a file that sets kernel, folder and command.
# shellcheck disable=SC1090,SC2154
set -eu
. "$1"
export HOME=/root LANG=C.UTF-8 TMPDIR=/scratch TERM=dumb
export WORMFS_TEST_SLOWDOWN=5  # each system call and page fault goes through ptrace
export WORMFS_OPTIONS_CONNECT=10s  # a new mount asks its node only once, and both share the one processor
mount -t proc proc /proc
trap 'echo o >/proc/sysrq-trigger; sleep 60' EXIT  # power off

# An overlay makes every folder writable, and hides none: the working copy may be anywhere. Until then only /dev is writable.
mkdir /dev/{scratch,overlay,shm,pts}
mount -t ext4 -o nobarrier,noinit_itable /dev/ubda /dev/scratch
mkdir /dev/scratch/{upper,work}
mkdir -m 1777 /dev/scratch/tmp
insmod "$kernel"/usr/lib/uml/modules/*/kernel/fs/overlayfs/overlay.ko*
mount -t overlay -o lowerdir=/,upperdir=/dev/scratch/upper,workdir=/dev/scratch/work overlay /dev/overlay
cd /dev/overlay
mkdir -p scratch .host lib/modules
mount --bind /dev/scratch/tmp scratch
mount -t devtmpfs dev dev
mount -t proc proc proc
mount -t sysfs sys sys
pivot_root . .host
mount -t tmpfs shm /dev/shm
mount -t devpts pts /dev/pts
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
for hidden in /run/wormfs /run/netns; do  # they name processes and namespaces of the host
  [ ! -d $hidden ] || mount -t tmpfs -o mode=755 run $hidden
done

mount --bind "$kernel/usr/lib/uml/modules" /lib/modules
modprobe -a fuse loop ipv6
chmod 666 /dev/fuse
mount -t fusectl fusectl /sys/fs/fuse/connections
ip link set lo up
echo localhost >/proc/sys/kernel/hostname
ulimit -Hn 524288  # as under systemd

exec 3>/dev/tty1
stty -onlcr <&3
cd "$folder"
code=0
"${command[@]}" </dev/null >&3 2>&3 3>&- || code=$?
stty -onlcr <&3  # waits until the output has left
echo "the command exited with $code"
