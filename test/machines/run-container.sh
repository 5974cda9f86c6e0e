#!/bin/sh
# run-container.sh IMAGE NUMBER BINDS COMMAND...: runs COMMAND as process 1 in the read-only directory IMAGE, at
# 10.0.0.NUMBER on the bridge `lan`. BINDS is a list of FROM:TO. Run it like boot.sh.
set -eu
umask 022
image=$1 number=$2 binds=$3 root=/run/root
shift 3
mount -t tmpfs tmpfs /run
mkdir $root /run/changes /run/work
mount -t overlay -o "lowerdir=$image,upperdir=/run/changes,workdir=/run/work" overlay $root
mount -t tmpfs tmpfs $root/tmp
for bind in /dev/null:/dev/null $binds; do
  [ -e "$root${bind#*:}" ] || touch "$root${bind#*:}"
  mount --bind "${bind%:*}" "$root${bind#*:}"
done
mount -o remount,bind,ro $root

ip netns add own
ip link add "port$$" master lan up type veth peer name eth0 address "02:00:00:00:00:0$number" netns own
ip -n own address add "10.0.0.$number/24" dev eth0
for link in lo eth0; do ip -n own link set $link up; done
exec nsenter --net=/run/netns/own unshare --pid --ipc --kill-child --root $root --mount-proc "$@"
