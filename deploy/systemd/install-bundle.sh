#!/bin/sh
# Installs and starts the nodes of one host: sudo sh install.sh [--no-start]. `seqctl init --release` copies this file
# into each bundle, beside the release, the files for /etc/seqsvr (etc) and the units to enable (units).
# It only adds files that are missing, so it is safe to run again. It exits with 5, and changes nothing, on a machine
# that has the files or the data of another node. A bundle with the file `adopt` continues a `seqsvr serve` node.
# A bundle from `seqctl snapshot restore` replaces the data of the old cluster once, and keeps a copy of it.
# If that data is ahead of the bundle's, it installs only the release, and exits with 5.
set -eu
umask 022
# Some sudo configurations leave out the directory of node.
PATH=/usr/local/bin:$PATH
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
    sync "$to.part"
    mv -T "$to.part" "$to"
  fi
}

# rewrite FILE TEXT: replaces the contents of a file in one step, and keeps its owner and mode.
rewrite() {
  target=$(realpath "$1")
  cp -p "$target" "$target.part"
  printf '%s\n' "$2" >"$target.part"
  sync "$target.part"
  mv -T "$target.part" "$target"
}

# Points the backups at this bundle's cluster, and keeps the operator's other variables.
update_environment() {
  [ -e "$ETC/environment" ] || add etc/environment "$ETC/environment" -m 644
  others=$(awk -F ' *= *' 'NR == FNR { own[$1]; next } !($1 in own)' etc/environment "$ETC/environment")
  rewrite "$ETC/environment" "$(cat etc/environment && printf '%s' "$others")"
}

# Whether this bundle may be installed over the config $1.
fits() {
  own=etc/$(basename "$1")
  [ -e "$own" ] && [ "$(setting name "$own")" = "$(setting name "$1")" ] || return 1
  [ "$(setting cluster "$own")" != "$(setting cluster "$1")" ] || return 0
  $is_restoring && grep -qixF "$(setting cluster "$1")" "$restore/replaces"
}

# Refuses if a process has the data directory $1 open. Inodes are compared because a container has other paths.
require_unused() {
  [ -e "$1/db/LOCK" ] || return 0
  if find -L /proc/[0-9]*/fd -maxdepth 1 -printf '%D:%i\n' 2>/dev/null | grep -qx "$(stat -c %d:%i "$1/db/LOCK")"; then
    stop 5 "nothing was changed: a process uses $1; stop $2 first"
  fi
}

# Moves the contents rather than the directory, which may be a mount point.
restore_data() {
  if grep -qsF "$cluster" "$store/identity.json"; then return; fi
  install -d -o seqsvr -g seqsvr -m 700 "$DATA" "$store"
  aside=$DATA/replaced-$(date +%s)
  mkdir -m 700 "$aside"
  find "$store/" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name 'replaced-*' ! -name backup \
    -exec mv -t "$aside" {} +
  # A recent snapshot of the old cluster would postpone the first one of the new cluster.
  [ ! -d "$DATA/backup" ] || find "$DATA/backup/" -maxdepth 1 -name '*.snap' -exec mv -t "$aside" {} +
  [ ! -e "$ETC/store.yaml" ] || cp -aL "$ETC" "$aside/etc"
  rmdir "$aside" 2>/dev/null || echo "the old data, snapshots and configs are in $aside"

  find "$restore/data" -mindepth 1 -maxdepth 1 ! -name identity.json -exec cp -R -t "$store" {} +
  find "$store/" -name lost+found -prune -o -exec chown -h seqsvr: {} +
  # The identity comes LAST, because it marks the copy as complete.
  sync -f "$DATA" "$store"
  add "$restore/data/identity.json" "$store/identity.json" -m 600 -o seqsvr -g seqsvr
  sync -f "$store"
}

# An installed config takes only the cluster and its members from the bundle, so that tokens and quotas stay.
restore_configs() {
  (cd etc && find . -name '*.crt' -o -name '*.key') |
    while read -r file; do install -D -m 600 -o seqsvr -g seqsvr "etc/$file" "$ETC/$file"; done
  update_environment
  # The store's config comes LAST, because it marks the restore as complete.
  for name in alloc.yaml store.yaml; do
    [ -e "$ETC/$name" ] || continue
    merged=$(node -e '
      const { parseDocument } = require("/opt/seqsvr/node_modules/yaml");
      const read = (file) => parseDocument(fs.readFileSync(file, "utf8"), { schema: "failsafe" });
      const [installed, bundled] = process.argv.slice(1).map(read);
      for (const key of ["cluster", "nodeId", "join", "advertise", "peerAdvertise", "members", "stores"]) {
        if (bundled.has(key)) installed.set(key, bundled.get(key, true));
        else installed.delete(key);
      }
      console.log(installed.toString({ lineWidth: 0 }));' "$ETC/$name" "etc/$name")
    sync -f "$ETC"
    rewrite "$ETC/$name" "$merged"
  done
}

# Whether the user seqsvr listens on the port of each node.
is_listening() {
  for config in etc/*.yaml; do
    address=$(setting listen "$ETC/${config#etc/}")
    port=${address##*:}
    case $port in '' | 0 | *[!0-9]*) continue ;; esac
    # The kernel lists ports in hexadecimal, and 0A is the state LISTEN. The user is four columns further.
    socket=$(printf ':%04X 0+:0000 0A( +[^ ]+){3} +%s ' "$port" "$(id -u seqsvr)")
    grep -qsE "$socket" /proc/net/tcp /proc/net/tcp6 || return 1
  done
}

node_pids() {
  systemctl show --property MainPID seqsvr seqsvr-store seqsvr-alloc | grep '=[1-9]' || true
}

# Waits until the nodes listen and keep running, because systemd reports a start before that. A slow start only warns.
await_nodes() {
  first=$(node_pids)
  for _ in $(seq "$LISTEN_WAIT_S"); do
    listeners=
    if is_listening; then listeners=$(node_pids); fi
    sleep 1
    if [ -n "$listeners" ] && [ "$listeners" = "$(node_pids)" ] && is_listening; then return; fi
  done
  if [ -z "$first" ] || [ "$first" != "$(node_pids)" ]; then
    journalctl --identifier seqsvr --priority err --lines 3 --quiet --no-pager --output cat >&2
    stop 1 "the service is installed, but keeps failing; see journalctl -u 'seqsvr*'"
  fi
  echo "install.sh: the nodes do not listen after $LISTEN_WAIT_S s; see journalctl -u 'seqsvr*'" >&2
}

case "$*" in
'') now=--now ;;
--no-start) now= ;;
*) stop 2 'usage: install.sh [--no-start]' ;;
esac
[ "$(id -u)" = 0 ] || stop 1 'run this as root'
cd "$(dirname "$0")"
sha256sum --check --quiet release.tgz.sha256 || stop 1 'the release in this bundle is damaged; copy the bundle again'

# scp merges a bundle into an earlier copy, so `adopt` and restored data count only if they name this cluster.
cluster=$(setting cluster "$(find etc/*.yaml | tail -1)")
restore=restore-$cluster
is_adopting=false is_restoring=false is_installed=false
if grep -qsxF "$cluster" adopt; then is_adopting=true; fi
# The data is NEVER placed twice, even on an empty disk, because by then it is an old copy.
if [ -d "$restore" ] && [ "$(setting cluster "$ETC/store.yaml" 2>/dev/null)" != "$cluster" ]; then is_restoring=true; fi

for config in "$ETC/store.yaml" "$ETC/alloc.yaml"; do
  [ -e "$config" ] || continue
  fits "$config" ||
    stop 5 "nothing was changed: $config belongs to $(identity_of "$config"), and this bundle is for other nodes"
  is_installed=true
done
if $is_restoring; then
  [ -e "$restore/data/identity.json" ] ||
    stop 5 "nothing was changed: the bundle was used; restore again, or use 'seqctl host bundle' if the cluster runs"
  [ "$(date +%s)" -le "$(cat "$restore/expires")" ] ||
    stop 5 "nothing was changed: the bundle expired; restore again, or use 'seqctl host bundle' if the cluster runs"
  for unit in seqsvr seqsvr-store seqsvr-alloc seqsvr-serve; do
    if systemctl is-active --quiet $unit; then stop 5 "nothing was changed: stop $unit first, on every machine"; fi
  done
  store=$(setting dataDir etc/store.yaml)
  [ ! -e "$ETC/store.yaml" ] || store=$(setting dataDir "$ETC/store.yaml")
  case $store in /?*) ;; *) stop 5 "nothing was changed: dataDir must be an absolute path, got '$store'" ;; esac
  require_unused "$store" it
elif $is_adopting; then
  # Without its data, this store would wait forever to be added to a cluster.
  store=$(setting dataDir etc/store.yaml)
  grep -qsF "$cluster" "$store/identity.json" ||
    stop 5 "nothing was changed: $store holds no data of cluster $cluster; move the data of 'seqsvr serve' to $DATA"
  $is_installed || systemctl is-active --quiet seqsvr-serve || require_unused "$store" "'seqsvr serve'"
elif ! $is_installed; then
  for path in "$DATA" "$ETC/tls" "$ETC/environment"; do
    [ -e "$path" ] || continue
    found=$(find -L "$path" -name lost+found -prune -o -type f -print -quit)
    [ -z "$found" ] ||
      stop 5 "nothing was changed: $found may belong to another cluster; move $path aside if it is no longer needed"
  done
fi

# A second run must not undo an upgrade. Restored data needs the release that wrote it.
if ! $is_installed || $is_restoring || [ ! -e /opt/seqsvr ]; then
  for unit in units/*.service; do add "$unit" "$UNITS/$(basename "$unit")" -m 644; done
  unpacked=$(mktemp -d)
  trap 'rm -rf "$unpacked"' EXIT
  tar -xzf release.tgz -C "$unpacked" --strip-components=1
  sh "$unpacked/deploy/systemd/install.sh"
fi

# A backup schedule that is already running has the wrong endpoints and credentials.
if ! $is_installed && [ -e etc/environment ]; then systemctl stop seqsvr-backup; fi
if $is_restoring; then
  # A failing unit is not active, but would start again during the copy.
  systemctl stop seqsvr seqsvr-store seqsvr-alloc seqsvr-serve seqsvr-backup
  grep -qsF "$cluster" "$store/identity.json" || node /opt/seqsvr/dist/bundle/check-restore.js "$restore" "$store"
  systemctl disable --quiet seqsvr-serve
  restore_data
  restore_configs
elif $is_adopting && ! $is_installed; then
  update_environment
  # Crash reports must stay off if the operator turned them off.
  grep -sxE "SEQSVR_RUNTIME_DIR=[\"' ]*" "$ETC/serve.env" >>"$ETC/environment" || true
fi

# The configs come FIRST: by them, the next run recognises an installation that was interrupted.
for config in etc/*.yaml; do add "$config" "$ETC/$(basename "$config")" -m 640 -g seqsvr; done
[ ! -e etc/environment ] || add etc/environment "$ETC/environment" -m 644
[ ! -e etc/tls ] || (cd etc && find tls -type f) |
  while read -r file; do
    case $file in
    *.crt | *.key) ;;
    *) [ -e "$ETC/$file" ] || echo "adding $ETC/$file from the bundle: if it lists tokens, delete any revoked ones" ;;
    esac
    add "etc/$file" "$ETC/$file" -m 600 -o seqsvr -g seqsvr
  done
sync -f "$ETC"
rm -rf "$restore"
# The operator may have created a directory under a strict umask.
(cd etc && find . -type d) | while read -r directory; do
  [ -d "$ETC/$directory" ] || continue
  find "$ETC/$directory/" -maxdepth 0 -group root ! -perm -o=x -exec chgrp seqsvr {} + -exec chmod g+rx {} +
done

if $is_adopting; then
  # A container writes as another user. Starting seqsvr.service stops seqsvr-serve.service.
  find "$DATA/" -name lost+found -prune -o ! -user seqsvr -exec chown -h seqsvr: {} +
  sync -f "$DATA"
  systemctl disable --quiet seqsvr-serve
fi

cd units
set -- *.service
cd ..
# A second run must not undo a split into two processes, or a join.
if [ -e units/seqsvr.service ] && systemctl is-enabled --quiet seqsvr-store; then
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
# A power cut must neither undo a reported success, nor bring back the restored data in this bundle.
sync -f . "$ETC" "$UNITS"
[ -z "$now" ] || await_nodes
echo "enabled${now:+ and started}:" "$@"
