#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# upgrade.sh REF: builds the binary of an earlier commit and upgrades clusters from it to this tree:
# node by node under load, with HA pairs as senders, with long-term storage, with rule changes and
# with a retention policy.
set -euo pipefail

ref=$1
cd "$(dirname "$0")/../.."
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
export DEUCALION_PREVIOUS_BIN=$dir/previous
# The test packages share one build of this tree.
export DEUCALION_BUILD_DIR=${DEUCALION_BUILD_DIR:-$dir/bin}
unset DEUCALION_BIN

test/scripts/checkout.sh "$ref" "$dir/src"
# With -trimpath the build cache ignores the directory, so only changed packages are compiled.
go -C "$dir/src" build -buildvcs=false -trimpath -tags remove_all_sd -o "$DEUCALION_PREVIOUS_BIN" ./cmd/deucalion

tests='TestRollingUpgrade|TestUpgrade|TestUpgradeWithHistograms|TestHistoryOfEarlierVersion|TestMigrationOfEarlierVersion'
tests+='|TestRulesAPIInRollingUpgrade|TestRetentionPolicyInRollingUpgrade'
go test -tags remove_all_sd -timeout 20m -count 1 -p 1 -v -run "^($tests)\$" ./test/compose ./test/pairs ./test/history ./test/upgrade | tee "$dir/out"
for name in ${tests//|/ }; do
  if ! grep -q -- "^--- PASS: $name " "$dir/out"; then
    echo "$name was skipped or no longer exists" >&2
    exit 1
  fi
done
