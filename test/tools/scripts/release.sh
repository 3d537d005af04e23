#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# release.sh COMMAND VERSION: builds the Debian package twice to check that the build is
# reproducible, and runs test/deploy/install with it in containers. COMMAND is the build command of
# "make release". Needs root or sudo, unless the Debian tree is cached and a Docker engine responds.
set -euo pipefail
cd "$(dirname "$0")/../../.."

out=$(mktemp -d)
trap 'wait; rm -rf "$out"' EXIT

build() { (eval "$1 --kinds=deb --platforms=linux/$(dpkg --print-architecture) --out=$out/$2"); }
build "$1" 1
# The second build overlaps with the test, which mostly waits.
build "$1" 2 &
second=$!

# The machines cannot reach a mirror, so the tree includes the packages that the guides install.
tree=$(test/tools/scripts/debian-tree.sh systemd systemd-sysv dbus sudo openssh-server openssh-client \
  apache2-utils curl jq openssl haproxy prometheus)
package=("$out"/1/*.deb)
sudo=()
[ "$(id -u)" -eq 0 ] || docker version >/dev/null 2>&1 || sudo=(sudo "PATH=$PATH:/usr/sbin")

# The test is compiled first, because a private engine has no route to the module proxy.
"${GO:-go}" test -c -o "$out/install.test" ./test/deploy/install
cd test/deploy/install
"${sudo[@]}" ../scripts/docker.sh env DEUCALION_PACKAGE="${package[0]}" DEUCALION_PACKAGE_VERSION="${2#v}" \
  DEUCALION_DEBIAN_TREE="$tree" "$out/install.test" -test.v -test.timeout 15m

wait "$second"
diff -r "$out/1" "$out/2"
echo "the two builds are identical:"
cat "$out/1/sha256sums.txt"
