#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# upgrade.sh PREVIOUS OLDER_FORMAT: builds the binaries of these two commits and of 0.2.0, and
# upgrades clusters from them to this tree. OLDER_FORMAT has a lower log format level than this tree.
set -euo pipefail

cd "$(dirname "$0")/../../.."
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
# The test packages share one build of this tree.
export DEUCALION_BUILD_DIR=${DEUCALION_BUILD_DIR:-$dir/bin}
unset DEUCALION_BIN

# upgrade_from REF TEST...: runs tests with the binary of a commit. A skipped test is a failure.
upgrade_from() {
  local bin=$dir/deucalion-${1//\//-} name tests packages
  tests=$(IFS='|' && echo "${*:2}")
  # Each package costs a link, so only those that have one of the tests are named.
  mapfile -t packages < <(grep -lE "^func ($tests)\(" ./test/*/*_test.go | xargs dirname | sort -u)
  echo "Upgrading from $1"
  if [ ! -e "$bin" ]; then
    test/tools/scripts/checkout.sh "$1" "$dir/src"
    # With -trimpath the build cache ignores the directory, so only changed packages are compiled.
    go -C "$dir/src" build -buildvcs=false -trimpath -tags disable_grpc_modules,remove_all_sd -o "$bin" ./cmd/deucalion
    rm -r "$dir/src"
  fi
  DEUCALION_PREVIOUS_BIN=$bin go test -tags disable_grpc_modules,remove_all_sd,downgrade -timeout 20m -count 1 -p 1 -v -run "^($tests)\$" \
    "${packages[@]}" | tee "$dir/out"
  for name in "${@:2}"; do
    if ! grep -q -- "^--- PASS: $name " "$dir/out"; then
      echo "$name was skipped or no longer exists" >&2
      exit 1
    fi
  done
}

# Node by node: under load, while idle, with HA pairs as senders, and while scraping.
upgrade_from "$1" TestRollingUpgrade TestIdleRollingUpgrade TestUpgradeWithHAPair TestScrapesInRollingUpgrade
# The log format level rises under load, and with HA pairs as senders.
[ "$2" = "$1" ] || upgrade_from "$2" TestRollingUpgrade TestUpgradeWithHAPair
# An upgrade is reverted before and after the level rises.
upgrade_from "$2" TestRevertUpgrade
# Only an upgrade from 0.2.0 changes the rules of HA elections, makes the rules API and retention
# policies wait for the last node, and takes over a bucket that has no ownership records.
upgrade_from 4d36677 TestRollingUpgrade TestUpgradeWithHistograms TestRulesAPIInRollingUpgrade \
  TestRetentionPolicyInRollingUpgrade TestHistoryOfEarlierVersion TestMigrationOfEarlierVersion
