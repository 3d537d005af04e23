#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# release.sh COMMAND VERSION: builds the Debian package twice to check that the build is
# reproducible, and follows the installation guide with it on simulated machines. It then installs
# the package on this machine, checks that the binary reports VERSION and that the node starts with
# its defaults and serves a query, and uninstalls it. COMMAND is the build command of "make release".
set -euo pipefail
cd "$(dirname "$0")/../.."
version=${2#v}

test/scripts/debian-install.sh curl jq ip=iproute2 iptables unshare=util-linux
test/scripts/debian-haproxy.sh
test/scripts/debian-prometheus.sh
sudo=()
[ "$(id -u)" -eq 0 ] || sudo=(sudo)
for path in /usr/bin/deucalion /etc/deucalion /etc/default/deucalion /var/lib/deucalion; do
  [ ! -e "$path" ] || { echo "$path already exists, and this test would delete it" >&2; exit 1; }
done

out=$(mktemp -d)
installed=
finish() {
  code=$?
  if [ -n "$installed" ]; then
    "${sudo[@]}" dpkg --purge deucalion || code=1
    "${sudo[@]}" rm -rf /var/lib/deucalion
    "${sudo[@]}" userdel deucalion || true
  fi
  rm -rf "$out"
  exit "$code"
}
trap finish EXIT

arch=$(dpkg --print-architecture)
for run in 1 2; do
  (eval "$1 --kinds=deb --platforms=linux/$arch --out=$out/$run")
done
diff -r "$out/1" "$out/2"
echo "the two builds are identical:"
cat "$out/1/sha256sums.txt"

# The new network namespace keeps the test's bridge off this machine's network.
package=("$out"/1/*.deb)
"${GO:-go}" test -timeout 10m -count 1 -v -exec "${sudo[*]} unshare --net env DEUCALION_PACKAGE=${package[0]}" ./test/install

installed=yes
"${sudo[@]}" dpkg --install "$out"/1/*.deb
reported=$(/usr/bin/deucalion --version)
[[ $reported == "deucalion, version $version "* ]] || { echo "expected version $version, got: $reported" >&2; exit 1; }

# The script in $ask polls until the node has scraped itself.
# shellcheck disable=SC2016
ask='
for _ in $(seq 60); do
  sleep 0.5
  curl -sf localhost:9090/-/ready >/dev/null || continue
  if curl -sf "localhost:9090/api/v1/query?query=up" | grep "\"1\""; then curl -s localhost:9090/-/ready; exit; fi
done
echo "the node did not become ready and scrape itself" >&2
exit 1'
if [ -d /run/systemd/system ]; then
  "${sudo[@]}" systemctl enable --now deucalion
  bash -c "$ask" || { "${sudo[@]}" journalctl --unit deucalion --lines 50; exit 1; }
else
  # Without systemd, run the unit's command in a new network namespace, where the port is free.
  start=$(sed -n 's/^ExecStart=//p' /usr/lib/systemd/system/deucalion.service)
  environment=$(sed -n 's/^Environment=//p' /usr/lib/systemd/system/deucalion.service)
  "${sudo[@]}" unshare --net bash -c "
    ip link set lo up
    setpriv --reuid=deucalion --regid=deucalion --init-groups sh -c '$environment; . /etc/default/deucalion; exec $start' 2>$out/log &
    node=\$!
    ($ask) || { result=1; tail -n 50 $out/log; }
    kill \$node
    wait \$node
    exit \${result:-0}"
fi
