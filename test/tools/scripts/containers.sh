#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# containers.sh COMMAND...: runs a command, usually the test binary of test/deploy/compose, in the
# current directory with the Docker engine of docker.sh and the images that the tests need. It
# compiles and installs nothing, so run "make deps" and "make image-root" first.
set -euo pipefail
scripts=$(cd "$(dirname "$0")" && pwd)
# The containers run as other users and read files that are created here.
umask 022

# copy_tree copies the files from which the tests build and deploy the server's image.
copy_tree() (
  cd "$scripts/../../.."
  [ -d bin/image ] || { echo 'bin/image is missing; run "make image-root"' >&2 && exit 1; }
  mkdir "$work/current"
  cp -a --parents bin/image "$work/current"
  # Only tracked files are copied, because a developer may have secrets or a .env file there.
  git ls-files -z .dockerignore VERSION deploy/{compose,docker,prometheus} |
    xargs -0 cp --parents -t "$work/current"
)

# stand_in NAME PROGRAM ENTRYPOINT CMD [PATH...]: makes an image from a program of this machine, its
# libraries and further files, so that the tests need no registry.
stand_in() {
  local root=$work/$1 program files
  program=$(command -v "$2") || { echo "$2 is not installed; run \"make deps\"" >&2 && exit 1; }
  mapfile -t files < <(ldd "$program" | grep -o '/[^ ]*')
  # The directory for the volume, if any, must belong to the image's user.
  mkdir -p "$root/bin" "$root/$1"
  cp "$program" "$root/bin/$1"
  for file in "${files[@]}" "${@:5}"; do
    [ ! -e "$file" ] || cp -rL --parents "$file" "$root"
  done
  tar -C "$root" --owner=65534 --group=65534 -c . |
    docker import --change 'USER 65534' --change "ENTRYPOINT $3" --change "CMD $4" - "$id:$1" >/dev/null
}

# remove_all deletes the objects of this run, all of which have its ID in their names.
remove_all() {
  set +e
  docker ps --all --quiet --filter "name=$id" | xargs -r docker rm --force --volumes
  docker network ls --quiet --filter "name=$id" | xargs -r docker network rm
  docker volume ls --quiet --filter "name=$id" | xargs -r docker volume rm
  docker images --format '{{.Repository}}:{{.Tag}}' | grep -F "$id" | xargs -r docker rmi
}

run_tests() {
  id=deucalion-test-$(od -An -N4 -tx4 /dev/urandom | tr -d ' ')
  # A private engine is deleted as a whole.
  [ "$DEUCALION_DOCKER" = private ] || trap 'remove_all >/dev/null' EXIT
  stand_in haproxy haproxy '["/bin/haproxy", "-W", "-db"]' '["-f", "/usr/local/etc/haproxy/haproxy.cfg"]'
  stand_in alertmanager prometheus-alertmanager '["/bin/alertmanager"]' '[]' /usr/share/prometheus/alertmanager
  stand_in node-exporter prometheus-node-exporter '["/bin/node-exporter"]' '[]'
  DEUCALION_CONTAINERS_ID=$id DEUCALION_CONTAINERS_DIR=$work/current "$@" &
  wait_for_child
}

# wait_for_child waits for the last background command, and passes signals on to it.
wait_for_child() {
  child=$!
  trap 'kill "$child"; wait "$child"; exit 143' INT TERM HUP
  wait "$child"
}

PATH=$PATH:/usr/sbin
case ${1:-} in
"") echo "usage: $0 COMMAND..." >&2 && exit 2 ;;
--with-engine)
  work=$2
  run_tests "${@:3}"
  ;;
*)
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  copy_tree
  "$scripts/docker.sh" "$scripts/containers.sh" --with-engine "$work" "$@" &
  wait_for_child
  ;;
esac
