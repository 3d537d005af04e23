#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Runs every fuzz test of the module for DEUCALION_DURATION (10s), one after the other.
set -euo pipefail

time=${DEUCALION_DURATION:-10s}
count=0
out=$(mktemp)
trap 'rm -f "$out"' EXIT

# A clean run sometimes fails with "context deadline exceeded" if a worker is busy when the time is
# up (golang/go#75804). A real failure always writes its input to a file, which distinguishes the two.
fuzz() { # PACKAGE NAME
  if go test -tags disable_grpc_modules,remove_all_sd -timeout 30m -run '^$' -fuzz "^$2\$" -fuzztime "$time" "$1" 2>&1 | tee "$out"; then
    return 0
  fi
  if grep -q 'Failing input written to' "$out" || ! grep -q '^ *context deadline exceeded$' "$out"; then
    return 1
  fi
  echo "no failing input was recorded; treating the timeout as a pass"
}

while IFS=: read -r file name; do
  echo "== $file $name"
  fuzz "$(dirname "$file")" "$name"
  count=$((count + 1))
done < <(grep -ro --include='*_test.go' --exclude-dir=node_modules '^func Fuzz[A-Za-z0-9]*' . | sed 's/func //')
echo "$count fuzz tests ran for $time each"
[ "$count" -gt 0 ]
