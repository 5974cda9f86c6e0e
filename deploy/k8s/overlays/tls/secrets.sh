#!/bin/sh
# Creates certificates for the pods and an operator, writes the pods' Secrets to a manifest, and prints how to apply it.
#   deploy/k8s/overlays/tls/secrets.sh certificates
# Run it again with the same folder to renew the certificates under the same roots. Pods reload them.
# Keep roots/ private.
# kubectl only writes the manifest and contacts no cluster. These variables change the defaults:
#   RELEASE         the Helm release (none: the names are those of the kustomize files)
#   NAMESPACE       seqsvr
#   CLUSTER_DOMAIN  cluster.local
#   STORES, ALLOCS  how many pods get a certificate (3 each)
#   GATEWAY_HOSTS   more names and addresses of a release's gateways, separated by commas
#   SEQCTL          the command that runs seqctl (seqctl)
set -eu
[ $# -eq 1 ] || { echo "usage: $0 FOLDER" >&2; exit 2; }
stores=${STORES:-3}
allocs=${ALLOCS:-3}
for count in "$stores" "$allocs"; do
  case $count in 0* | *[!0-9]*) echo "STORES and ALLOCS must be whole numbers from 1, got '$count'" >&2; exit 2 ;; esac
done
umask 077
seqctl=${SEQCTL:-seqctl}
namespace=${NAMESPACE:-seqsvr}
domain=$namespace.svc.${CLUSTER_DOMAIN:-cluster.local}
# The chart names its objects by the same rule.
case ${RELEASE:-} in
  '') service=seqsvr prefix= ;;
  *seqsvr*) service=$RELEASE prefix=$RELEASE- ;;
  *) service=$RELEASE-seqsvr prefix=$RELEASE-seqsvr- ;;
esac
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

# Arguments: NAME. Lists the forms in which a Service or a pod is dialed.
forms() { echo "$1,$1.$namespace,$1.$namespace.svc,$1.$domain"; }

# Arguments: KIND FILE... Prints a Secret, where each FILE is a folder or KEY=PATH.
secret() {
  name=$prefix$1-tls
  shift
  for file; do set -- "$@" "--from-file=$file"; shift; done
  echo ---
  kubectl create secret generic "$name" --namespace "$namespace" "$@" --dry-run=client --output yaml
}

# Arguments: KIND NAME. Prints a Secret with one certificate, under the keys that cert-manager uses.
single() { secret "$1" "ca.crt=$made/$1/ca.crt" "tls.crt=$made/$1/$2.crt" "tls.key=$made/$1/$2.key"; }

for ordinal in $(seq 0 $((stores - 1))); do
  pod=${prefix}store-$ordinal
  hosts=localhost,127.0.0.1,$(forms "$pod.${prefix}store")
  make callers store create-node --role store --name "$pod" --host "$hosts"
  make peers store-peer create-node --role store --name "$pod" --host "$hosts"
done
for ordinal in $(seq 0 $((allocs - 1))); do
  pod=${prefix}alloc-$ordinal
  # Clients first connect to the Service, which can lead to any pod.
  make callers alloc create-node --role alloc --name "$pod" \
    --host "localhost,127.0.0.1,$(forms "$pod.${prefix}alloc"),$(forms "$service")"
done
make callers admin create-client --role admin --name admin
make callers monitor create-client --role monitor --name prometheus
[ -z "$prefix" ] || make callers gateway create-node --role gateway --name "${prefix}gateway" \
  --host "localhost,127.0.0.1,$(forms "${prefix}gateway")${GATEWAY_HOSTS:+,$GATEWAY_HOSTS}"

{
  for kind in store store-peer alloc; do secret "$kind" "$made/$kind"; done
  single admin admin
  single monitor prometheus
  [ -z "$prefix" ] || single gateway "${prefix}gateway"
} > "$made/secrets.yaml"
echo "kubectl apply -f $made/secrets.yaml"
