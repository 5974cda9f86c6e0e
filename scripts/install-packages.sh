#!/bin/sh
# scripts/install-packages.sh PACKAGE...: Debian packages, as root, without what is only recommended.
# What they bring as a service is not started.
set -eu
policy=/usr/sbin/policy-rc.d
# Somebody else's rules stay as they are: who has such a file has said what may start.
if [ ! -e "$policy" ]; then
  trap 'rm -f "$policy"' EXIT
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod 755 "$policy"
fi
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq </dev/null >/dev/null
apt-get install -y -qq --no-install-recommends "$@" </dev/null >/dev/null
