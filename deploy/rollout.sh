#!/bin/sh
# Waits until all stores and AllocSvrs are up to date, and stops at the first that does not return. With the strategy
# OnDelete it replaces their pods itself, one at a time. Otherwise it replaces only outdated pods that are down.
# Run it after `helm upgrade`, `helm rollback` or `kubectl apply`. It is safe to interrupt and to run again.
# See docs/operations/kubernetes.md.
set -eu

usage() {
  cat >&2 <<USAGE
usage: $0 [--rollback] [--timeout SECONDS] NAMESPACE [RELEASE]
  --rollback  with OnDelete, replace the AllocSvrs before the stores
  --timeout   the limit of each wait; default 600
  RELEASE     the Helm release, if the namespace has several
USAGE
  exit 2
}

main() {
  roles='store alloc'
  timeout=600
  while [ $# -gt 0 ]; do
    case $1 in
      --rollback) roles='alloc store' ;;
      --timeout) [ $# -gt 1 ] || usage; timeout=$2; shift ;;
      -*) usage ;;
      *) break ;;
    esac
    shift
  done
  case $timeout in '' | 0* | *[!0-9]*) usage ;; esac
  case $#:${2:-} in 1: | 2:[!-]*) ;; *) usage ;; esac
  namespace=$1
  selector="app.kubernetes.io/name=seqsvr${2:+,app.kubernetes.io/instance=$2},app.kubernetes.io/component"

  operator=$(the deployment seqctl)
  kube rollout status "$operator" --timeout "${timeout}s" > /dev/null
  leader=$(seqctl leader show -o json | sed -n 's/.*"name": *"\([^"]*\)".*/\1/p')
  former=none
  until
    plan=$(for role in $roles; do plan "$role"; done) || exit 1
    [ "$plan" = "$former" ] || { former=$plan; progress=$(date +%s); }
    follow
  do
    [ $(($(date +%s) - progress)) -le "$timeout" ] || fail "$(planned rolling | xargs) did not roll within $timeout s"
    sleep 2
  done
  echo 'All stores and AllocSvrs are up to date.'
}

# Carries out the plan. Fails if Kubernetes still has pods to replace.
follow() {
  # No other node may stop while one is down, so those go first. They may need each other to become ready.
  for pod in $(planned down); do revive "$pod"; done
  for pod in $(planned down) $(planned current-down); do await "$pod" or-joining; done
  for role in $roles; do
    for pod in $(planned "$role") $(planned "$role-leader"); do replace "$pod" "$role"; done
  done
  [ -z "$(planned rolling)" ]
}

kube() { kubectl --namespace "$namespace" "$@"; }
seqctl() { kube exec "$operator" -- seqctl "$@"; }
planned() { echo "$plan" | sed -n "s/^$1 //p"; }

# Argument: POD. Prints the path to the status of its node, which a mesh may have given a neighbour.
container() {
  set -- "${1%-*}"
  echo ".status.containerStatuses[?(@.name==\"${1##*-}\")]"
}

fail() {
  echo "The rollout has stopped: $*." >&2
  exit 1
}

# Arguments: KIND COMPONENT. Prints the only such object.
the() {
  found=$(kube get "$1" --selector "$selector=$2" --output name) || exit 1
  [ "$(echo "$found" | grep -c .)" -eq 1 ] ||
    fail "expected one $1 with the labels $selector=$2 in $namespace, found: ${found:-none}"
  echo "$found"
}

# Argument: ROLE. Prints a line "GROUP POD" for each pod that is outdated or not ready. The group `rolling` is left to
# Kubernetes: deleting a store beside it would get past the hook, which reserves nothing.
plan() {
  owner=$(the statefulset "$1") || exit 1
  generation=$(kube get "$owner" --output 'jsonpath={.metadata.generation}') || exit 1
  kube wait "$owner" --for "jsonpath={.status.observedGeneration}=$generation" \
    --timeout "${timeout}s" > /dev/null || exit 1
  wanted=$(kube get "$owner" --output 'jsonpath={.status.updateRevision}') || exit 1
  spec=$(kube get "$owner" --output 'jsonpath={.spec.updateStrategy.type} {.spec.replicas}') || exit 1
  fields='{.metadata.name} {.metadata.labels.controller-revision-hash} {.status.conditions[?(@.type=="Ready")].status}'
  fields="$fields/{.metadata.deletionTimestamp}"
  pods=$(kube get pods --selector "$selector=$1" --output "jsonpath={range .items[*]}$fields{\"\\n\"}{end}") || exit 1
  if [ "${spec% *}" = RollingUpdate ] && [ "$(echo "$pods" | grep -c .)" -lt "${spec#* }" ]; then
    echo "rolling $owner"
  fi
  [ -n "$pods" ] || return 0
  echo "$pods" | while read -r pod revision state; do
    case ${spec% *}:$revision:$state:$pod in
      RollingUpdate:*/[0-9]*) echo "rolling $pod" ;;
      *:"$wanted":True/*) ;;
      *:"$wanted":*) echo "current-down $pod" ;;
      RollingUpdate:*:True/*) echo "rolling $pod" ;;
      *:True/*:"$leader") echo "$1-leader $pod" ;;
      *:True/*) echo "$1 $pod" ;;
      *) echo "down $pod" ;;
    esac
  done
}

# Argument: POD. Deletes a pod that is not ready. Only a running member can be missed.
revive() {
  echo "Replacing $1"
  running=$(kube get pod "$1" --ignore-not-found --output "jsonpath={$(container "$1").state.running}")
  if [ -n "$running" ] && ! is_stranger "$1"; then
    seqctl cluster can-stop "$1" --wait --timeout "${timeout}s" || fail "$1 may not stop now"
  fi
  kube delete pod "$1" --ignore-not-found --timeout "${timeout}s" || fail "$1 has not ended"
}

# Argument: POD. Succeeds if the cluster answers that it has no such node.
is_stranger() {
  code=0
  seqctl cluster can-stop "$1" > /dev/null 2>&1 || code=$?
  [ "$code" -eq 2 ]
}

# Arguments: POD ROLE.
replace() {
  echo "Replacing $1"
  seqctl cluster can-stop "$1" --wait --timeout "${timeout}s" || fail "$1 may not stop now"
  # A stop alone allows 20 s, which can be too short for many sections. The restart ends the drain.
  if [ "$2" = alloc ]; then seqctl alloc drain "$1" --timeout "${timeout}s" || fail "$1 is still draining"; fi
  kube delete pod "$1" --ignore-not-found --timeout "${timeout}s" || fail "$1 has not ended"
  await "$1"
}

# Arguments: POD [or-joining]. Waits until it is ready, or else is a store that waits for `member add`.
# Gives up early if it keeps crashing.
await() {
  deadline=$(($(date +%s) + timeout))
  container=$(container "$1")
  fields="{.status.conditions[?(@.type==\"Ready\")].status}/"
  fields="${fields}{$container.started}:{$container.restartCount}:{$container.state.running}"
  while [ "$(date +%s)" -le "$deadline" ]; do
    case $(kube get pod "$1" --ignore-not-found --output "jsonpath=$fields") in
      True/*) return ;;
      */true:*) case ${2:-}:${1%-*} in or-joining:*store) if is_stranger "$1"; then return; fi ;; esac ;;
      *:[1-9]*:)
        kube logs "$1" --all-containers --tail 20 >&2 || true
        fail "$1 keeps crashing"
        ;;
    esac
    sleep 1
  done
  fail "$1 is not ready after $timeout s"
}

main "$@"
