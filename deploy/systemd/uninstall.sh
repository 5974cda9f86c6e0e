#!/bin/sh
# Stops and removes the services and the program of this machine. It keeps the data, the backups, /etc/seqsvr, the user
# seqsvr and your changes to the units, so that a new installation continues where this one stopped.
set -eu
CURRENT=/opt/seqsvr
UNITS=/etc/systemd/system

stop() {
  echo "uninstall.sh: $2" >&2
  exit "$1"
}

[ $# = 0 ] || stop 2 'usage: uninstall.sh'
[ "$(id -u)" = 0 ] || stop 1 'run this as root'

for unit in "$(dirname "$0")"/*.service; do
  if [ -f "$UNITS/${unit##*/}" ]; then set -- "$@" "${unit##*/}"; fi
done
if [ $# != 0 ]; then
  # One command lets systemd stop them in order.
  systemctl stop "$@"
  systemctl disable --quiet "$@"
fi
for name in "$@"; do
  if cmp -s "$UNITS/$name" "$CURRENT/deploy/systemd/$name"; then
    rm "$UNITS/$name"
  else
    echo "disabled and kept $UNITS/$name, which was edited" >&2
  fi
done
systemctl daemon-reload
systemctl reset-failed 'seqsvr*'

for program in seqsvr seqctl; do
  if [ "$(readlink "/usr/local/bin/$program")" = "$CURRENT/bin/$program" ]; then rm "/usr/local/bin/$program"; fi
  if grep -qsF "exec $CURRENT/bin/$program" "/usr/bin/$program"; then rm "/usr/bin/$program"; fi
done
# A directory that was installed by hand stays, because it may hold anything.
for link in "$CURRENT" "$CURRENT.old"; do
  if [ -L "$link" ]; then rm "$link"; fi
done
rm -rf /opt/seqsvr-releases/[0-9]*
echo 'seqsvr is uninstalled; its data directories and /etc/seqsvr were kept'
