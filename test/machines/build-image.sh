#!/bin/sh
# build-image.sh ROOT TARGET: builds the Dockerfile, copies the image's files to TARGET, and prints its settings.
# A TARGET that ends in .tar becomes an archive for `docker load` instead.
# The base is the directory ROOT, unless NODE_IMAGE names an image. Run it in the project, in a new mount namespace.
set -eu
root=$1 target=$2 work=$2.build
base=${NODE_IMAGE:-localhost/base}
mkdir "$work" "$work/context"
buildah() {
  command buildah --root "$root.images" --runroot "$root.run" --storage-driver overlay "$@"
}

if [ -z "${NODE_IMAGE:-}" ] && ! buildah inspect --type image "$base" >/dev/null 2>&1; then
  container=$(buildah from scratch)
  buildah copy "$container" "$root" /
  buildah config --env PATH=/usr/local/bin:/usr/bin:/usr/sbin "$container"
  buildah commit --rm "$container" "$base"
fi >&2

# The context is like a checkout that was made with the strictest umask.
sed -n 's/^!//p' .dockerignore | xargs cp -R --parents -t "$work/context" .dockerignore
chmod -R go= "$work/context"
# npm must trust the same CAs as on this host.
if [ -n "${NODE_EXTRA_CA_CERTS:-}" ]; then
  echo 'cafile=/tmp/ca.crt' >>"$work/context/.npmrc"
  set -- --volume "$NODE_EXTRA_CA_CERTS:/tmp/ca.crt:ro"
else
  set --
fi
# The default format, OCI, has no HEALTHCHECK.
buildah build "$@" --isolation chroot --format docker --build-arg "NODE_IMAGE=$base" --iidfile "$work/id" \
  --file "$PWD/deploy/docker/Dockerfile" "$work/context" >&2
image=$(cat "$work/id")
trap 'buildah rmi --force "$image" >&2' EXIT
case $target in *.tar)
  buildah push "$image" "docker-archive:$target:seqsvr:latest" >&2
  exit
  ;;
esac
container=$(buildah from --pull-never "$image")
files=$(buildah mount "$container")
cp -a "$files" "$target"
buildah inspect --type image "$image"
