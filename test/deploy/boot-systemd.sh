#!/bin/sh
# boot-systemd.sh NODE WORK: boots this machine's systemd as the first process of a stand-in machine. The stand-in sees
# this machine's files but changes none of them, has NODE as its node, and has nothing of seqsvr. All that it writes is
# in memory.
# Run it in new mount, network, UTS, IPC and process namespaces.
set -eu
node=$1 work=$2
if [ "${3:-}" != inside ]; then
  # A branch of the processes' tree that is its own: a systemd takes the whole tree for itself.
  mkdir "$work/groups"
  mount -t cgroup2 cgroup2 "$work/groups"
  mkdir -p "$work/groups/$(basename "$work")"
  echo $$ >"$work/groups/$(basename "$work")/cgroup.procs"
  exec unshare --cgroup sh "$0" "$node" "$work" inside
fi

mount -t tmpfs tmpfs "$work/memory"
mkdir "$work/memory/upper" "$work/memory/work" "$work/memory/root"
root=$work/memory/root
mount -t overlay -o "lowerdir=/,upperdir=$work/memory/upper,workdir=$work/memory/work" overlay "$root"

mount -t proc proc "$root/proc"
mount -t sysfs -o ro sysfs "$root/sys"
mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"
for folder in run tmp dev; do mount -t tmpfs tmpfs "$root/$folder"; done
while read -r name major minor; do mknod -m 666 "$root/dev/$name" c "$major" "$minor"; done <<END
null 1 3
zero 1 5
full 1 7
random 1 8
urandom 1 9
tty 5 0
END
ln -s /proc/self/fd "$root/dev/fd"
ln -s pts/ptmx "$root/dev/ptmx"
mkdir "$root/dev/pts" "$root/dev/shm"

# None of this machine's own services.
rm -rf "$root"/etc/systemd/system/* "$root"/usr/lib/systemd/system/*.target.wants/*
printf '[Unit]\nRequires=basic.target systemd-journald.service\nAfter=basic.target\n' \
  >"$root/etc/systemd/system/seqsvr-trial.target"
rm -rf "$root/var/lib/seqsvr" "$root/etc/seqsvr" "$root"/opt/seqsvr* \
  "$root"/usr/local/bin/seqsvr "$root"/usr/local/bin/seqctl "$root/usr/local/bin/node"
touch "$root/usr/local/bin/node"
mount --bind -o ro "$node" "$root/usr/local/bin/node"
mkdir -p "$root/home/operator"
# Everything on the stand-in runs as root already.
rm -f "$root/usr/local/bin/sudo"
printf '#!/bin/sh\nexec "$@"\n' >"$root/usr/local/bin/sudo"
chmod +x "$root/usr/local/bin/sudo"

ip link set lo up
cd "$root"
mkdir "$root/before"
pivot_root . before
umount -l /before
exec env -i PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin container=lxc \
  /usr/lib/systemd/systemd --system --unit=seqsvr-trial.target
