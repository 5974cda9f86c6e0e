#!/bin/sh
# Installs the renewed certificates of a host's bundle: sudo sh renew.sh [TLS-DIRECTORY]. `seqctl cert renew` copies
# this file into each bundle. Nothing restarts, and it is safe to run again. It exits with 5, and changes nothing,
# unless every certificate can replace the installed one.
set -eu
# Some sudo configurations leave out the directory of node.
PATH=$PATH:/usr/local/bin
TLS=$(realpath -m "${1:-/etc/seqsvr/tls}")
# Nodes check their files every 10 s, and stores then need up to 3 s to reconnect.
RELOAD_WAIT_S=13

stop() {
  echo "renew.sh: $2" >&2
  exit "$1"
}

# Prints why the certificate $1 must not replace the installed one, or nothing.
flaw_of() {
  node -e '
    const { X509Certificate, createPrivateKey } = require("node:crypto");
    const [cert, installed, ca, key] = process.argv.slice(1).map((file) => fs.readFileSync(file, "utf8"));
    const PEM = /-----BEGIN CERTIFICATE[^]+?END CERTIFICATE-----/g;
    const parse = (text) => text.match(PEM).map((pem) => new X509Certificate(pem));
    const [chain, [old], roots] = [cert, installed, ca].map(parse);
    const [own] = chain;
    const lost = old.subjectAltName.split(", ").filter((name) => !own.subjectAltName.split(", ").includes(name));
    const [from, to] = [own.validFrom, own.validTo].map(Date.parse);
    if (!roots.some((root) => chain.at(-1).verify(root.publicKey))) console.log("is from the CA of another cluster");
    else if (!own.checkPrivateKey(createPrivateKey(key))) console.log("does not match its key; renew it again");
    else if (lost.length > 0) console.log("lacks", lost.join(", "));
    else if (Date.now() < from || to <= Date.now()) console.log("is valid only from", own.validFrom, "to", own.validTo);
    else if (from < Date.parse(old.validFrom)) console.log("is older than the installed one");
  ' "$1" "$TLS/$1" "$TLS/$(dirname "$1")/ca.crt" "${1%.crt}.key"
}

[ -w "$TLS" ] || stop 1 "cannot write to $TLS; run this as root, on a machine of the cluster"
cd "$(dirname "$0")/etc/tls"
certificates=$(find -- * -name '*.crt' ! -name ca.crt)
for file in $certificates; do
  [ -e "$TLS/$file" ] || stop 5 "nothing was changed: there is no $TLS/$file, so this bundle is for another machine"
  flaw=$(flaw_of "$file")
  [ -z "$flaw" ] || stop 5 "nothing was changed: the bundle's $file $flaw"
done

for file in $certificates; do
  cert=$(realpath "$TLS/$file") key=$(realpath "$TLS/${file%.crt}.key")
  # Writing into copies keeps the owner and the mode.
  cp -p "$cert" "$cert.part"
  cp -p "$key" "$key.part"
  cat "$file" >"$cert.part"
  cat "${file%.crt}.key" >"$key.part"
  sync "$cert.part" "$key.part"
  mv "$key.part" "$key"
  mv "$cert.part" "$cert"
  echo "installed $TLS/$file"
done
sync -f "$TLS"
echo "waiting $RELOAD_WAIT_S s for the nodes to reload them"
sleep "$RELOAD_WAIT_S"
