#!/bin/sh
# Creates certificates for the pods and an operator, writes the pods' Secrets to a manifest, and prints how to apply it.
#   deploy/k8s/overlays/tls/secrets.sh certificates
# Run it again with the same folder to renew the certificates under the same roots. Pods reload them. Keep roots/ private.
# SEQCTL is the command that runs seqctl (default: seqctl). kubectl only writes the manifest and contacts no cluster.
set -eu
[ $# -eq 1 ] || { echo "usage: $0 FOLDER" >&2; exit 2; }
umask 077
seqctl=${SEQCTL:-seqctl}
roots=$1/roots
made=$1/$(date -u +%Y%m%dT%H%M%SZ)
# Never overwrite existing files.
mkdir -p "$1"
mkdir "$made"

for root in callers peers; do
  # shellcheck disable=SC2086 # it may be several words
  [ -e "$roots/$root/ca.key" ] || $seqctl cert create-ca --name "seqsvr-$root" --out "$roots/$root" > /dev/null
done

# Arguments: ROOT FOLDER COMMAND... Creates a certificate, and copies the root that its holder trusts beside it.
make() {
  root=$roots/$1
  out=$made/$2
  shift 2
  # shellcheck disable=SC2086
  $seqctl cert "$@" --ca-cert "$root/ca.crt" --ca-key "$root/ca.key" --out "$out" > /dev/null
  cp "$root/ca.crt" "$out/"
}

for pod in 0 1 2; do
  hosts=localhost,127.0.0.1,store-$pod.store,store-$pod.store.seqsvr.svc.cluster.local
  make callers store create-node --role store --name "store-$pod" --host "$hosts"
  make peers store-peer create-node --role store --name "store-$pod" --host "$hosts"
  # Clients first connect to the `seqsvr` service, which can lead to any pod.
  make callers alloc create-node --role alloc --name "alloc-$pod" \
    --host "localhost,127.0.0.1,alloc-$pod.alloc,alloc-$pod.alloc.seqsvr.svc.cluster.local,seqsvr,seqsvr.seqsvr,seqsvr.seqsvr.svc.cluster.local"
done
make callers admin create-client --role admin --name admin

for kind in store store-peer alloc; do
  echo ---
  kubectl create secret generic "$kind-tls" --namespace seqsvr --from-file="$made/$kind" --dry-run=client --output yaml
done > "$made/secrets.yaml"
echo "kubectl apply -f $made/secrets.yaml"
