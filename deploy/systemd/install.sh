#!/bin/sh
# install.sh [DIRECTORY]: makes an unpacked release the program of this machine.
# The default is the release of this script.
# It switches the link /opt/seqsvr, keeps the previous program as /opt/seqsvr.old, and updates the units that nobody
# edited.
# It needs no network, restarts nothing, and touches neither configs nor data. Running it again changes nothing.
set -eu
umask 022
# The units find node in these directories.
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
CURRENT=/opt/seqsvr
RELEASES=/opt/seqsvr-releases
UNITS=/etc/systemd/system
SANDBOX='User|Group|NoNewPrivileges|Protect|Private|Restrict|SystemCall'

fail() {
  echo "install.sh: $*" >&2
  exit 1
}

version_of() {
  node -p 'require(process.argv[1]).version' "$1/package.json"
}

# Points the link $2 at $1 in one step. A directory in its place was installed by hand, and joins the releases first.
point() {
  if [ -d "$2" ] && [ ! -L "$2" ]; then mv -T "$2" "$(mktemp -d "$RELEASES/manual-XXXXXX")"; fi
  ln -sfn "$1" "$2.next"
  mv -T "$2.next" "$2"
}

# Whether the installed unit $1 is neither the current release's nor the new one's.
is_edited() {
  [ -e "$UNITS/$1" ] || [ -L "$UNITS/$1" ] || return 1
  ! cmp -s "$UNITS/$1" "$CURRENT/deploy/systemd/$1" && ! cmp -s "$UNITS/$1" "$release/deploy/systemd/$1"
}

# Whether the operator has changed the user, the sandbox or the command of a unit, or may have.
has_own_units() {
  for unit in "$release"/deploy/systemd/*.service; do
    if is_edited "$(basename "$unit")"; then return 0; fi
  done
  grep -qsE "^($SANDBOX|Bind|ExecStart=|Environment=.*PATH)" "$UNITS"/seqsvr*.service.d/*.conf
}

# Lets Node.js read the program with the user and the sandbox of the units. Prints the log if that fails.
try_as_unit() {
  trial=seqsvr-trial-$$.service
  {
    printf '[Unit]\nDefaultDependencies=no\nCollectMode=inactive-or-failed\n'
    printf '[Service]\nType=oneshot\nTimeoutStartSec=60s\nSyslogIdentifier=%s\n' "$trial"
    echo "ExecStart=/usr/bin/env node --check \"$release/dist/src/cli/main.js\""
    grep -E "^($SANDBOX)" "$release/deploy/systemd/seqsvr-store.service"
  } >"/run/systemd/system/$trial"
  trap 'rm -f "/run/systemd/system/$trial"' EXIT
  systemctl start "$trial" 2>/dev/null && return
  journalctl --sync
  journalctl --boot --quiet --no-pager --output cat "SYSLOG_IDENTIFIER=$trial" + "UNIT=$trial" >&2
  return 1
}

[ "$(id -u)" = 0 ] || fail 'run this as root'
[ -d /run/systemd/system ] ||
  fail 'this machine does not run systemd; see "Other service managers" in docs/operations/services.md'
command -v node >/dev/null || fail 'Node.js is not in /usr/local/bin or /usr/bin, where the units look for it'
node -e 'const [a, b] = process.versions.node.split(".").map(Number);
  process.exit(a > 26 || (a === 26 && b >= 1) ? 0 : 1)' ||
  fail "seqsvr needs Node.js 26.1 or newer, and this is $(node --version)"

source=$(realpath "${1:-$(dirname "$0")/../..}")
mkdir -p "$RELEASES"
if [ "$(dirname "$source")" = "$(realpath "$RELEASES")" ] && [ -d "$source" ]; then
  release=$source
else
  [ -f "$source/SHA256SUMS" ] || fail "$source is not an unpacked seqsvr-server-VERSION.tgz: it has no SHA256SUMS"
  # The hash keeps two builds of one version apart, so that the files of a running node never change.
  release=$(realpath "$RELEASES")/$(version_of "$source")-$(sha256sum <"$source/SHA256SUMS" | cut -c1-12)
  if [ ! -d "$release" ]; then
    rm -rf "$release.part"
    cp -R "$source" "$release.part"
    chmod -R u=rwX,go=rX "$release.part"
    (cd "$release.part" && sha256sum --check --quiet SHA256SUMS) || fail "$source is damaged; unpack it again"
    (cd "$release.part" && node -e 'require("classic-level")') ||
      fail 'the storage engine does not load on this platform; see docs/operations/services.md'
    sync -f "$release.part"
    mv -T "$release.part" "$release"
  fi
fi

systemd-sysusers "$release/deploy/systemd/seqsvr.sysusers.conf"
if ! (try_as_unit); then
  problem="a unit cannot run $release with $(realpath "$(command -v node)"); install Node.js outside /home, /root"
  problem="$problem and /tmp, and let the user seqsvr read both paths"
  has_own_units || fail "$problem"
  echo "install.sh: unless your changes to the units allow it, $problem" >&2
fi

mkdir -p /etc/seqsvr
for unit in "$release"/deploy/systemd/*.service; do
  name=$(basename "$unit")
  if is_edited "$name"; then
    echo "kept $UNITS/$name, which was edited; compare it with $CURRENT/deploy/systemd/$name" >&2
  else
    install -m 644 "$unit" "$UNITS/$name"
  fi
done

if [ "$(realpath "$CURRENT")" != "$release" ]; then
  if [ -L "$CURRENT" ]; then
    point "$(realpath "$CURRENT")" "$CURRENT.old"
  elif [ -d "$CURRENT" ]; then
    previous=$(mktemp -d "$RELEASES/manual-XXXXXX")
    mv -T "$CURRENT" "$previous"
    point "$previous" "$CURRENT.old"
  fi
  point "$release" "$CURRENT"
fi
for program in seqsvr seqctl; do
  [ -e "/usr/local/bin/$program" ] || ln -sfn "$CURRENT/bin/$program" "/usr/local/bin/$program"
  # On RHEL, sudo's path lacks /usr/local/bin. A link would not do, because node may be there too.
  if [ ! -s "/usr/bin/$program" ] && [ -w /usr/bin ]; then
    launcher="PATH=\$PATH:/usr/local/bin exec $CURRENT/bin/$program"
    printf '#!/bin/sh\n%s "$@"\n' "$launcher" >"/usr/bin/$program.part"
    chmod 755 "/usr/bin/$program.part"
    mv -T "/usr/bin/$program.part" "/usr/bin/$program"
  fi
done
sync -f "$(dirname "$CURRENT")" "$RELEASES" "$UNITS" /usr/local/bin /usr/bin
systemctl daemon-reload
echo "$CURRENT is seqsvr $(version_of "$release"); a running node keeps its version until it restarts"
