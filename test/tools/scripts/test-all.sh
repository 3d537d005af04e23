#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Runs the checks that every change must pass on a Debian machine with Go, installs their
# dependencies, and prints a summary. FULL=1 adds the most expensive checks; see
# CONTRIBUTING.md. It stops at the first failure unless DEUCALION_KEEP_GOING is set.
set -euo pipefail
cd "$(dirname "$0")/../../.."

# Every suite uses the seeds of internal/testkit/testseed/fixed.go, so that a failure is caused by
# the change under test. Fuzz tests run only their corpus, in "make test". See "make explore".
unset DEUCALION_EXPLORE

if [ "${FULL:-}" = 1 ]; then
  lives=4
  failovers=10
  race=race
  disks=
else
  lives=1
  failovers=5
  race=race-core
  disks=-short
fi

work=$(mktemp -d)
# The test packages share their server binaries, instead of linking them again.
export DEUCALION_BUILD_DIR=$work/bin
# "make lint" runs go vet. "go test" would analyze all dependencies again for each build variant.
export GOFLAGS="${GOFLAGS:-} -vet=off"

# limit is the deadline of a step, and of the wait for a background job.
limit=45m
make=(make --no-print-directory)
# "${timed[@]}" FILE COMMAND... runs a command and writes its wall, user and system seconds to FILE.
# shellcheck disable=SC2016
timed=(bash -c 'TIMEFORMAT="%0R %0U %0S"; { time "${@:2}" 2>&3 3>&-; } 3>&2 2>"$1"' timed)

declare -A pids
summary=()
failures=0
finish() {
  code=$?
  jobs -p | xargs -r kill 2>/dev/null || true
  wait
  rm -rf "$work" || true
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
trap 'exit 143' TERM INT HUP # Otherwise finish would see the exit code of the last command.

# record NAME CODE [NOTE]: adds a result to the summary.
record() {
  local verdict=ok times=timeout wall user system
  [ "$2" -eq 0 ] || verdict=FAILED
  # A command that timed out leaves no times.
  if read -r wall user system < <(grep -Ex '[0-9 ]+' "$work/$1.time"); then
    times=$(printf '%4d s, %4d s of CPU' "$wall" $((user + system)))
  fi
  summary+=("$(printf '%-32s %-6s %s%s' "$1" "$verdict" "$times" "${3:-}")")
  [ "$2" -ne 0 ] || return 0
  failures=$((failures + 1))
  [ -n "${DEUCALION_KEEP_GOING:-}" ] || exit "$2"
}

# step NAME COMMAND...: runs a command with a deadline.
step() {
  local result=0
  printf '\n== %s: %s\n' "$1" "${*:2}"
  timeout --kill-after=30 "$limit" "${timed[@]}" "$work/$1.time" "${@:2}" || result=$?
  record "$1" "$result"
}

# suite NAME TARGET [VARIABLE=VALUE...]
suite() { step "$1" "${make[@]}" "${@:2}"; }

# start NAME COMMAND...: runs a command in the background. The job has no deadline until collect
# waits for it, because at a low priority it may get no CPU time before that. Here timeout only
# passes signals on to all processes of the job.
start() {
  timeout --kill-after=30 0 "${timed[@]}" "$work/$1.time" "${@:2}" >"$work/$1.log" 2>&1 &
  pids[$1]=$!
}

# start_low NAME TARGET...: starts make at the lowest priority.
start_low() { start "$1" nice -n 19 "${make[@]}" --keep-going "${@:2}"; }

# collect NAME: waits for a background job, prints its output and records its result.
collect() {
  local pid=${pids[$1]} begin=$SECONDS result=0
  printf '\n== %s\n' "$1"
  timeout "$limit" tail --pid="$pid" --follow /dev/null || kill "$pid" || true
  wait "$pid" || result=$?
  cat "$work/$1.log"
  record "$1" "$result" " in the background; waited $((SECONDS - begin)) s for it"
}

step "debian's prometheus" test/tools/scripts/debian-prometheus.sh
step "debian's haproxy" test/tools/scripts/debian-haproxy.sh
step "debian's network tools" test/tools/scripts/debian-netns.sh
step "debian's strace" test/tools/scripts/debian-install.sh strace
DEUCALION_MINIO=$(test/tools/scripts/minio.sh) || echo "MinIO is unavailable; the tests will use a FILESYSTEM bucket"
export DEUCALION_MINIO
step "modules" go mod download
suite "tidy modules" tidy
suite "build" build

# The CPU-bound checks that do not depend on timing run at low priority, on the CPU time that the
# other suites leave while they wait. The first job begins with the packages that later steps need.
# The tests in these jobs must have no deadlines in real time.
# The compiler and the linters need less CPU time with a larger heap.
GOGC=400 GOMEMLIMIT=3GiB start_low "precompile, lint, Go API" precompile lint apidiff chart operator licenses
start_low "simulation, ageing" simulation ageing LIVES="$lives" DEUCALION_SIMULATION_TIMEOUT=0
start_low "differential queries" differential
start_low "injected bugs, simulated time" plants CLOCK=simulated

suite "test" test
# The memory suite comes first, so that it runs beside test/e2e/alerts, which mostly waits.
suite "processes" processes SHORT=-short ALSO=./test/robustness/memory E2E=1
suite "long tests" long
suite "twin" twin DEUCALION_RUNS=5 DEUCALION_TWIN_ENTRIES=120
# Network namespaces, mounts and cgroups need root. For any other user, the suites above skipped
# those tests.
root=()
if [ "$(id -u)" -ne 0 ]; then
  root=(sudo -E env --unset=DEUCALION_BUILD_DIR "PATH=$PATH")
  step "root-only tests" "${root[@]}" "${make[@]}" root-test
fi
step "debian's file system tools" "${root[@]}" test/tools/scripts/debian-install.sh mkfs.ext4=e2fsprogs mkfs.xfs=xfsprogs
step "power cuts" "${root[@]}" "${make[@]}" power SHORT=-short DEUCALION_RUNS=1
step "low disks" "${root[@]}" "${make[@]}" disks SHORT="$disks"
step "overload" "${root[@]}" "${make[@]}" overload

# These suites mostly wait and need less than a core each, so two run at a time.
start "upgrade" "${make[@]}" upgrade
suite "web UI" page-test
step "containers" "${root[@]}" "${make[@]}" containers
collect "upgrade"

start "debian package" "${make[@]}" release-test
step "faults" "${root[@]}" "${make[@]}" faults DEUCALION_FAULT_SECONDS=120
collect "debian package"

start "injected bugs, real time" "${root[@]}" "${make[@]}" plants CLOCK=real
suite "all features with race detector" race-nodes
DEUCALION_RACE=1 suite "failovers with race detector" kill DEUCALION_RUNS="$failovers"
collect "injected bugs, real time"

DEUCALION_RACE=1 suite "crash points with race detector" crash DEUCALION_RUNS=18
suite "unit tests with race detector" "$race"
collect "precompile, lint, Go API"
collect "simulation, ageing"
collect "differential queries"
collect "injected bugs, simulated time"
[ "$failures" -eq 0 ]
