#!/bin/sh
# boot.sh ROOT NUMBER PUBLIC-KEY: runs the machine 10.0.0.NUMBER on the bridge `lan` until SIGTERM.
# Its disk is ROOT with a layer in memory. Run it in the site's network namespace, and in a new mount namespace.
set -eu
umask 022
name=machine$2
mount -t tmpfs tmpfs /run
mkdir /run/changes /run/work /run/disk
mount -t overlay -o "lowerdir=$1,upperdir=/run/changes,workdir=/run/work" overlay /run/disk
cd /run/disk
echo "$name" >etc/hostname
echo "127.0.0.1 localhost $name" >etc/hosts
# This is sudo's path on RHEL. It lacks /usr/local/bin, where node is.
echo 'Defaults secure_path=/sbin:/bin:/usr/sbin:/usr/bin' >etc/sudoers.d/path
install -D -m 644 "$3" home/ops/.ssh/authorized_keys
cat >etc/systemd/network/00-lan.network <<END
[Match]
Name=host0
[Network]
Address=10.0.0.$2/24
LinkLocalAddressing=no
END

# systemd manages all the control groups below its own, so it gets a new one below ours.
mount --bind "$(findmnt --first-only --noheadings --types cgroup2 --output TARGET)" /sys/fs/cgroup
group=/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)/seqsvr-test-$$
remove_group() {
  for _ in $(seq 100); do
    if grep -q 'populated 0' "$group/cgroup.events"; then break; fi
    sleep 0.1
  done
  find "$group" -depth -type d -delete
}
# systemd-nspawn answers SIGTERM by killing the machine's first process. A second signal must not end the cleanup.
trap 'trap "" TERM INT; kill $! || true; remove_group; exit' TERM INT

REBOOT=133
code=$REBOOT
while [ $code = $REBOOT ]; do
  mkdir "$group"
  (
    echo 0 >"$group/cgroup.procs"
    exec systemd-nspawn --quiet --boot --directory /run/disk --machine "$name" --network-bridge lan \
      --keep-unit --register no --console passive --link-journal no --resolv-conf off --timezone off --kill-signal KILL
  ) &
  wait $! && code=0 || code=$?
  remove_group
done
