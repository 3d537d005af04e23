#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# package.sh --build: builds the Debian package twice, and fails unless the builds are identical.
# package.sh COMMAND...: runs test/deploy/install with that package and a Docker engine.
set -euo pipefail
scripts=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$scripts/../../.." && pwd)
out=$root/bin/test/package

# The machines cannot reach a mirror, so the tree includes the packages that the guides install.
# Ansible needs python3-cffi-backend through a virtual package, which debootstrap does not resolve.
tree=$("$scripts/debian-tree.sh" systemd systemd-sysv dbus sudo openssh-server openssh-client \
  apache2-utils curl jq openssl haproxy prometheus ansible-core python3-cffi-backend)

if [ "$1" = --build ]; then
  rm -rf "$out"
  for build in 1 2; do
    make -C "$root" release PLATFORMS="linux/$(dpkg --print-architecture)" \
      RELEASE_FLAGS="--kinds=deb --out='$out/$build'"
  done
  exec diff -r "$out/1" "$out/2"
fi

package=("$out"/1/*.deb)
exec "$scripts/docker.sh" env DEUCALION_PACKAGE="${package[0]}" DEUCALION_DEBIAN_TREE="$tree" \
  DEUCALION_PACKAGE_VERSION="$(tr -d '[:space:]' <"$root/VERSION")" "$@"
