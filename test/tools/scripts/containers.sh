#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# containers.sh PREVIOUS [TEST_FLAG...]: builds the images of this tree and of the commit PREVIOUS,
# and runs test/deploy/compose with them on the Docker engine that docker.sh provides. The flags are
# those of a test binary, such as -test.run=TestContainerUpgrade.
set -euo pipefail
cd "$(dirname "$0")/../../.."
# The containers run as other users and read files that are created here.
umask 022

# prepare PREVIOUS: does everything that may need the network, which a private engine lacks.
prepare() {
  test/tools/scripts/debian-install.sh haproxy prometheus-alertmanager prometheus-node-exporter \
    openssl htpasswd=apache2-utils

  make --no-print-directory --silent image-root
  mkdir "$work/current"
  cp -a --parents bin/image "$work/current"
  # Only tracked files are copied, because a developer may have secrets or a .env file there.
  git ls-files -z .dockerignore VERSION deploy/{compose,docker,prometheus} |
    xargs -0 cp --parents -t "$work/current"

  # Without the web UI and most service discoveries, this shares its compilation with upgrade.sh.
  test/tools/scripts/checkout.sh "$1" "$work/previous"
  MAKEFLAGS='' make --no-print-directory --silent -C "$work/previous" image-root BUILT_PAGE= \
    TAGS=disable_grpc_modules,remove_all_sd

  "${GO:-go}" test -c -o "$work/containers.test" ./test/deploy/compose
}

# stand_in NAME PROGRAM ENTRYPOINT [PATH...]: makes an image from a program of this machine, its
# libraries and further files, so that the tests need no registry.
stand_in() {
  local root=$work/$1 program files
  program=$(command -v "$2")
  mapfile -t files < <(ldd "$program" | grep -o '/[^ ]*')
  # The directory for the volume, if any, must belong to the image's user.
  mkdir -p "$root/bin" "$root/$1"
  cp "$program" "$root/bin/$1"
  for file in "${files[@]}" "${@:4}"; do
    [ ! -e "$file" ] || cp -rL --parents "$file" "$root"
  done
  tar -C "$root" --owner=65534 --group=65534 -c . |
    docker import --change 'USER 65534' --change "ENTRYPOINT $3" - "$id:$1" >/dev/null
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
  stand_in haproxy haproxy '["/bin/haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]'
  stand_in alertmanager prometheus-alertmanager '["/bin/alertmanager"]' /usr/share/prometheus/alertmanager
  stand_in node-exporter prometheus-node-exporter '["/bin/node-exporter"]'
  for tree in previous current; do
    # Only one service is named, because 0.4.0 would build the same tag four times.
    DEUCALION_TARGET=prebuilt DEUCALION_VERSION=$id-$tree docker compose --project-name "$id" \
      --file "$work/$tree/deploy/compose/compose.yaml" build key >"$work/build.log" 2>&1 ||
      { cat "$work/build.log" >&2 && exit 1; }
  done
  DEUCALION_CONTAINERS_ID=$id DEUCALION_CONTAINERS_DIR=$work \
    "$work/containers.test" -test.v -test.timeout=15m -test.parallel=3 "$@" &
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
"") echo "usage: $0 PREVIOUS [TEST_FLAG...]" >&2 && exit 2 ;;
--with-engine)
  work=$2
  run_tests "${@:3}"
  ;;
*)
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  prepare "$1"
  test/tools/scripts/docker.sh test/tools/scripts/containers.sh --with-engine "$work" "${@:2}" &
  wait_for_child
  ;;
esac
