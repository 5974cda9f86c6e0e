#!/bin/sh
# Installs and starts the nodes of one host: sudo ./install.sh [--no-start]. `seqctl init --release` copies this script
# into each bundle, beside the release, the files for /etc/seqsvr (etc) and the units to enable (units).
# It only adds files that are missing, so it is safe to run again. It exits with 5, and changes nothing, on a machine
# that has the files or the data of another node.
set -eu
umask 022
ETC=/etc/seqsvr
DATA=/var/lib/seqsvr
UNITS=/etc/systemd/system

stop() {
  echo "install.sh: $2" >&2
  exit "$1"
}

# Prints a top-level setting of a config file.
setting() {
  sed -n "s/^$1: *[\"']\{0,1\}\([^\"' #]*\).*/\1/p" "$2" | tr -d '\r'
}

identity_of() {
  echo "$(setting name "$1") of cluster $(setting cluster "$1")"
}

# add FILE TARGET OPTION...: installs a file that is missing, whole or not at all.
add() {
  from=$1 to=$2
  shift 2
  if [ -e "$to" ] || [ -L "$to" ]; then
    cmp -s "$from" "$to" || echo "kept $to, which differs from the bundle's"
  else
    install -D "$@" "$from" "$to.part"
    mv -T "$to.part" "$to"
  fi
}

case "$*" in
'') now=--now ;;
--no-start) now= ;;
*) stop 2 'usage: install.sh [--no-start]' ;;
esac
[ "$(id -u)" = 0 ] || stop 1 'run this as root'
cd "$(dirname "$0")"
sha256sum --check --quiet release.tgz.sha256 || stop 1 'the release in this bundle is damaged; copy the bundle again'

is_installed=false
for config in "$ETC/store.yaml" "$ETC/alloc.yaml"; do
  [ -e "$config" ] || continue
  own=etc/$(basename "$config")
  if [ ! -e "$own" ] || [ "$(identity_of "$own")" != "$(identity_of "$config")" ]; then
    stop 5 "nothing was changed: $config belongs to $(identity_of "$config"), and this bundle is for other nodes"
  fi
  is_installed=true
done
if ! $is_installed; then
  for path in "$DATA" "$ETC/tls" "$ETC/environment"; do
    [ -e "$path" ] || continue
    found=$(find -L "$path" -name lost+found -prune -o -type f -print -quit)
    [ -z "$found" ] ||
      stop 5 "nothing was changed: $found may belong to another cluster; move $path aside if it is no longer needed"
  done
fi

# A second run must not undo an upgrade.
if ! $is_installed || [ ! -e /opt/seqsvr ]; then
  for unit in units/*.service; do add "$unit" "$UNITS/$(basename "$unit")" -m 644; done
  unpacked=$(mktemp -d)
  trap 'rm -rf "$unpacked"' EXIT
  tar -xzf release.tgz -C "$unpacked" --strip-components=1
  sh "$unpacked/deploy/systemd/install.sh"
fi

# The configs come FIRST: by them, the next run recognises an installation that was interrupted.
for config in etc/*.yaml; do add "$config" "$ETC/$(basename "$config")" -m 640 -g seqsvr; done
[ ! -e etc/environment ] || add etc/environment "$ETC/environment" -m 644
[ ! -e etc/tls ] || (cd etc && find tls -type f) |
  while read -r file; do add "etc/$file" "$ETC/$file" -m 600 -o seqsvr -g seqsvr; done

# A unit whose data has a disk of its own waits for it, and starts whenever it is mounted, however late.
for file in units/*.service; do
  unit=$(basename "$file")
  role=$(basename "${unit#seqsvr-}" .service)
  if [ "$role" = backup ]; then directory=$DATA/backup; else directory=$(setting dataDir "$ETC/$role.yaml"); fi
  mkdir -p "$UNITS/$unit.d"
  [ -e "$UNITS/$unit.d/data.conf" ] || printf '[Unit]\nRequiresMountsFor=%s\n' "$directory" >"$UNITS/$unit.d/data.conf"
  for path in "$DATA" "$directory"; do
    mountpoint -q "$path" || continue
    # `systemctl add-wants` refuses the mount units that come from /etc/fstab.
    wants=$UNITS/$(systemd-escape --path --suffix=mount "$path").wants
    mkdir -p "$wants"
    ln -sf "$UNITS/$unit" "$wants/$unit"
  done
done

systemctl daemon-reload
cd units
systemctl enable --quiet ${now:+"$now"} -- *.service
echo "enabled${now:+ and started}:" *.service
