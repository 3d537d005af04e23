#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# package.sh --build: builds the Debian package twice, and fails unless the builds are identical.
# It also builds the package of the last release, from which the test upgrades.
# package.sh COMMAND...: runs test/deploy/install with these packages and a Docker engine.
set -euo pipefail
scripts=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$scripts/../../.." && pwd)
out=$root/bin/test/package
platform=linux/$(dpkg --print-architecture)
last_release=49b1ecc3 # LastRelease in test/framework/programs.go
cache=${XDG_CACHE_HOME:-$HOME/.cache}/deucalion/package

# The machines cannot reach a mirror, so the tree includes the packages that the guides install.
# Ansible needs python3-cffi-backend through a virtual package, which debootstrap does not resolve.
tree=$("$scripts/debian-tree.sh" systemd systemd-sysv dbus sudo openssh-server openssh-client \
  apache2-utils curl jq openssl haproxy prometheus ansible-core python3-cffi-backend needrestart)

# build_released COMMIT builds the package of a release with its own tool, without the UI.
build_released() {
  release=$1 released=$cache/$1.deb
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  (cd "$root" && "$scripts/checkout.sh" "$release" "$work/source")
  go run -C "$work/source/deploy/release" . --version="$(cat "$work/source/VERSION")" \
    --revision="$release" --platforms="$platform" --kinds=deb --out="$work/out"
  install -D -m 644 "$work"/out/*.deb "$released.tmp"
  mv "$released.tmp" "$released"
}

if [ "$1" = --build ]; then
  [ -e "$cache/$last_release.deb" ] || (build_released "$last_release")
  rm -rf "$out"
  for build in 1 2; do
    make -C "$root" release PLATFORMS="$platform" RELEASE_FLAGS="--kinds=deb --out='$out/$build'"
  done
  exec diff -r "$out/1" "$out/2"
fi

package=("$out"/1/*.deb)
exec "$scripts/docker.sh" env DEUCALION_PACKAGE="${package[0]}" DEUCALION_DEBIAN_TREE="$tree" \
  DEUCALION_RELEASED_PACKAGE="$cache/$last_release.deb" \
  DEUCALION_PACKAGE_VERSION="$(tr -d '[:space:]' <"$root/VERSION")" "$@"
