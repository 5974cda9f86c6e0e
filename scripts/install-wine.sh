#!/bin/sh
# scripts/install-wine.sh FOLDER: Debian 13's Wine 10 for the tests, as root. FOLDER is an absolute path.
# Node 26 cannot reserve its memory under Debian 12's Wine 8.
# FOLDER/run PROGRAM runs wine64 or wineserver in that release, which sees only /tmp and WINEPREFIX of this system.
set -eu
[ ! -e "$1/run" ] || exit 0
rm -rf --one-file-system "$1"
mkdir -p "$1"
# A mount namespace keeps an interruption from leaving anything mounted.
unshare --mount debootstrap --variant=minbase --include=wine64 trixie "$1/root" >/dev/null
cat >"$1/run.part" <<'END'
#!/usr/bin/env -S unshare --mount sh
set -eu
root="$(dirname "$0")/root"
for folder in /dev /proc /tmp "$WINEPREFIX"; do mount --rbind --mkdir "$folder" "$root$folder"; done
program=$1
shift
exec unshare --root "$root" --wd "$PWD" "/usr/lib/wine/$program" "$@"
END
chmod +x "$1/run.part"
mv "$1/run.part" "$1/run"
