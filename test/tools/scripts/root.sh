#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Runs the tests that need root because they create network namespaces or mount file systems. A
# skipped test counts as a failure.
set -euo pipefail
cd "$(dirname "$0")/../../.."

tests='TestDeleteOnFullDisk|TestImportWaitsForRoom|TestLateSamplesOnFullDisk'
tests+='|TestOpenSnapshotsDropsWhatFillsTheDisk|TestImportIndexIsNotedLater|TestCatchUpOnADiskThatIsFull|TestChooseAddress|TestLoopbackIsNoAddressForOtherMachines'
tests+='|TestAllDisksFull|TestBalancerCut|TestImportGuide|TestPrometheusOperator|TestKubernetesPods'
out=$(mktemp)
trap 'rm -f "$out"' EXIT
"${GO:-go}" test -timeout 25m -count 1 -p 1 -v -run "^($tests)\$" ./storage ./fsm ./cluster/... ./test/deploy/haproxy ./test/robustness/damage ./test/deploy/guides | tee "$out"
for name in ${tests//|/ }; do
  if ! grep -- "^--- PASS: $name " "$out" >/dev/null; then
    echo "$name was skipped or no longer exists" >&2
    exit 1
  fi
done
