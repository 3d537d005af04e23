#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Runs all checks on a Debian machine with Go, installs their dependencies, and prints a summary. It
# stops at the first failure unless DEUCALION_KEEP_GOING is set.
set -euo pipefail
cd "$(dirname "$0")/../.."

# Every suite uses the seeds of internal/testkit/testseed/fixed.go, so that a failure is caused by the change
# under test. Fuzz tests run their corpus only, as part of "make test". See "make explore".
unset DEUCALION_EXPLORE

summary=()
failures=0
finish() {
  code=$?
  jobs -p | xargs -r kill 2>/dev/null || true
  echo
  echo "== summary ($((SECONDS / 60)) min $((SECONDS % 60)) s)"
  printf '%s\n' "${summary[@]}"
  if [ "$code" -ne 0 ]; then
    echo "FAILED (exit code $code)"
  else
    echo "all green"
  fi
}
trap finish EXIT

# record NAME CODE TIME: adds a result to the summary.
record() {
  if [ "$2" -eq 0 ]; then
    summary+=("$(printf '%-32s ok     %s' "$1" "$3")")
    return
  fi
  summary+=("$(printf '%-32s FAILED %s' "$1" "$3")")
  failures=$((failures + 1))
  [ -n "${DEUCALION_KEEP_GOING:-}" ] || exit "$2"
}

# step NAME COMMAND...: runs a command with a deadline of 45 minutes.
step() {
  local name=$1 start=$SECONDS result=0
  shift
  printf '\n== %s: %s\n' "$name" "$*"
  timeout --kill-after=30 45m "$@" || result=$?
  record "$name" "$result" "$((SECONDS - start)) s"
}

# suite NAME TARGET [VARIABLE=VALUE...]
suite() { step "$1" make --no-print-directory "${@:2}"; }

# collect NAME PID LOG: waits for a background job, prints its output and records its result.
collect() {
  local start=$SECONDS result=0
  printf '\n== %s\n' "$1"
  wait "$2" || result=$?
  cat "$3"
  rm "$3"
  record "$1" "$result" "$((SECONDS - start)) s after the suites above"
}

step "debian's prometheus" test/scripts/debian-prometheus.sh
step "debian's haproxy" test/scripts/debian-haproxy.sh
step "debian's network tools" test/scripts/debian-netns.sh
DEUCALION_MINIO=$(test/scripts/minio.sh) || echo "MinIO is unavailable; the tests will use a FILESYSTEM bucket"
export DEUCALION_MINIO
step "modules" go mod download
suite "tidy modules" tidy
suite "build" build
suite "compatibility" compatibility
suite "upgrade" upgrade
suite "debian package" release-test
suite "test" test
# The CPU-bound checks that do not depend on timing run at low priority, in parallel with the suites
# that mostly wait. This also precompiles the packages for the race detector.
log=$(mktemp)
nice -n 19 timeout --kill-after=30 45m make --no-print-directory --keep-going lint chart race RUN=none simulation LIVES=2 \
  twin DEUCALION_TWIN_RUNS=5 DEUCALION_TWIN_ENTRIES=120 >"$log" 2>&1 &
checks=$!
suite "web UI" page-test
# These two suites need no fixed ports or network namespaces, so they can run beside the others.
beside_log=$(mktemp)
timeout --kill-after=30 45m make --no-print-directory --keep-going e2e memory SHORT=-short >"$beside_log" 2>&1 &
beside=$!
suite "processes" processes SHORT=-short
collect "end to end, memory" "$beside" "$beside_log"
DEUCALION_RACE=1 suite "failovers with race detector" kill DEUCALION_FAILOVERS=10
DEUCALION_RACE=1 suite "crash points with race detector" crash DEUCALION_CRASH_ROUNDS=18
suite "long tests" long
# Network namespaces and mounts need root. For any other user, the suites above skipped those tests.
root=()
if [ "$(id -u)" -ne 0 ]; then
  root=(sudo -E env "PATH=$PATH")
  step "root-only tests" "${root[@]}" make --no-print-directory root-test
fi
step "faults" "${root[@]}" make --no-print-directory faults DEUCALION_FAULT_SECONDS=120
collect "lint, chart, simulation, twin" "$checks" "$log"
suite "race" race
suite "injected bugs" plants
[ "$failures" -eq 0 ]
