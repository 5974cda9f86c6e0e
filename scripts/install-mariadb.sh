#!/bin/sh
# scripts/install-mariadb.sh FOLDER: Debian 13's MariaDB for the tests, as root. FOLDER is an absolute path.
# Its programs appear in FOLDER/bin, and use the libraries of that release instead of this system's.
set -eu
root="$1/root"
[ ! -d "$1/bin" ] || exit 0
rm -rf --one-file-system "$1"
mkdir -p "$1/bin.part"
# A mount namespace keeps an interruption from leaving anything mounted.
unshare --mount debootstrap --variant=minbase --include=mariadb-server-core,mariadb-client-core \
  trixie "$root" >/dev/null
libraries="$root/usr/lib/$(uname -m)-linux-gnu"
for program in sbin/mariadbd bin/mariadb bin/my_print_defaults bin/resolveip; do
  path="$root/usr/$program"
  mv "$path" "$path.real"
  printf '#!/bin/sh\nexec "%s" --library-path "%s" "%s" "$@"\n' \
    "$libraries"/ld-linux* "$libraries" "$path.real" >"$path"
  chmod +x "$path"
done
printf '#!/bin/sh\nexec "%s" "$@" --basedir="%s"\n' "$root/usr/bin/mariadb-install-db" "$root/usr" \
  >"$1/bin.part/mariadb-install-db"
printf '#!/bin/sh\nexec "%s" "$@" --basedir="%s"\n' "$root/usr/sbin/mariadbd" "$root/usr" >"$1/bin.part/mariadbd"
ln -s "$root/usr/bin/mariadb" "$1/bin.part"
chmod +x "$1"/bin.part/*
mv "$1/bin.part" "$1/bin"
