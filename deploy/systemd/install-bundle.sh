#!/bin/sh
# Installs and starts the nodes of one host: sudo ./install.sh [--no-start]. `seqctl init --release` copies this script
# into each bundle, beside the release, the files for /etc/seqsvr (etc) and the units to enable (units).
# It only adds files that are missing, so it is safe to run again. It exits with 5, and changes nothing, on a machine
# that has the files or the data of another node. A bundle with the file `adopt` continues a `seqsvr serve` node.
set -eu
umask 022
ETC=/etc/seqsvr
DATA=/var/lib/seqsvr
UNITS=/etc/systemd/system
LISTEN_WAIT_S=30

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

# Waits until the store's port accepts connections, and warns if it does not. systemd reports a start before that.
await_store() {
  address=$(setting listen "$ETC/store.yaml")
  port=${address##*:}
  case $port in '' | *[!0-9]*) return 0 ;; esac
  for _ in $(seq "$LISTEN_WAIT_S"); do
    # The kernel lists ports in hexadecimal, and 0A is the state LISTEN.
    if grep -qsE "$(printf ':%04X 0+:0000 0A ' "$port")" /proc/net/tcp /proc/net/tcp6; then return 0; fi
    sleep 1
  done
  echo "install.sh: nothing listens on port $port after $LISTEN_WAIT_S s; see journalctl -u 'seqsvr*'" >&2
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
if [ -e adopt ]; then
  # Without its data, this store would wait forever to be added to a cluster.
  store=$(setting dataDir etc/store.yaml)
  grep -qsF "$(cat adopt)" "$store/identity.json" ||
    stop 5 "nothing was changed: $store holds no data of cluster $(cat adopt); move the data of 'seqsvr serve' to $DATA"
  if ! $is_installed && ! systemctl is-active --quiet seqsvr-serve; then
    # Inodes are compared because a container has other paths.
    lock=$(stat -c %d:%i "$store/db/LOCK")
    if find -L /proc/[0-9]*/fd -maxdepth 1 -printf '%D:%i\n' 2>/dev/null | grep -qx "$lock"; then
      stop 5 "nothing was changed: a process uses $store; stop 'seqsvr serve' first"
    fi
  fi
elif ! $is_installed; then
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

if [ -e adopt ]; then
  # A container writes as another user. Starting seqsvr.service stops seqsvr-serve.service.
  find "$DATA/" -name lost+found -prune -o ! -user seqsvr -exec chown -h seqsvr: {} +
  systemctl disable --quiet seqsvr-serve
fi

cd units
set -- *.service
# A second run must not undo a split into two processes, or a join.
if [ -e seqsvr.service ] && systemctl is-enabled --quiet seqsvr-store; then
  set -- seqsvr-alloc.service seqsvr-backup.service seqsvr-store.service
elif systemctl is-enabled --quiet seqsvr 2>/dev/null; then
  set -- seqsvr-backup.service seqsvr.service
fi

# A unit whose data has a disk of its own waits for it, and starts whenever it is mounted, however late.
for unit in "$@"; do
  role=$(basename "${unit#seqsvr-}" .service)
  [ "$role" != seqsvr ] || role=store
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
systemctl enable --quiet ${now:+"$now"} -- "$@"
if [ -n "$now" ] && [ -e "$ETC/store.yaml" ]; then await_store; fi
echo "enabled${now:+ and started}:" "$@"
