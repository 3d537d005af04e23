#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# plants.sh [BUG...]: mutation testing. Enables each injected bug of internal/testkit/plant in turn
# and runs the test that must detect it. Each test first runs without a bug and must pass. The script
# fails if a test passes or merely hangs with its bug enabled, because that shows a gap in the tests.
#
# The fault suite needs root and the tools from debian-netns.sh and debian-haproxy.sh. Without them
# it is skipped with a message.
#
# CLOCK=simulated selects the tests that run in simulated time, and lifts their time limit, so that
# they can run at a low priority. CLOCK=real selects the others.
set -uo pipefail
cd "$(dirname "$0")/../../.."

# With this seed, the fault suite partitions the leader and followers for almost 5 s each.
faults='DEUCALION_FAULT_ONLY=^node.cut.off,DEUCALION_SEED=3111,DEUCALION_FAULT_FAULTS=4,DEUCALION_FAULT_SECONDS=100,DEUCALION_FAULT_NET=99'

# One simulation run of a whole cluster.
life='DEUCALION_SEED=5,DEUCALION_SIMULATION_FAULTS=60'

node=server/internal/node
simulation=server/internal/simulation

# Columns: injected bug, package, test, comma-separated environment.
plants="
ack-before-commit     cluster     TestLeaderWithoutMajority       -
unconfirmed-leader    cluster     TestLeaderWithoutMajority       -
publish-early         cluster/machine TestIndexIsPublishedAfterItsEntries -
stale-linearizable    cluster     TestReadIndexSeesEarlierWrites  -
heartbeat-fast-path   cluster/raftnet TestTransportHasNoHeartbeatFastPath -
skip-log-fsync        cluster     TestPowerLoss                   -
apply-twice           cluster     TestReplayBeginsAtTheSnapshot   -
lose-delete-at-flush  storage     TestDeleteRacesFlush            -
lose-delete-at-merge  storage     TestDeleteRacesMerge            -
forget-out-of-order   fsm         TestTwin                        DEUCALION_RUNS=3
restore-keeps-tables  fsm         TestTwin                        DEUCALION_RUNS=3
stale-series-ref      storage     TestStaleRef                    -
ignore-checksum       fsm         TestSnapshotDamage              -
ignore-log-checksum   cluster/raftlog TestEveryFlippedBitIsFound  -
forget-missed-deletes fsm         TestCatchUpCleans               -
vote-without-memory   cluster     TestRecoveryWipedVoterDoesNotElect -
blind-digest          cluster     TestDigestFindsOneChangedValue  -
cache-ignores-appends $node TestResultCacheIsExact -
cache-ignores-deletes $node TestResultCacheIsExact -
cache-ignores-imports $node TestResultCacheIsExact -
cache-ignores-cutoffs $node TestResultCacheIsExact -
cache-ignores-policies $node TestResultCacheIsExact -
cache-ignores-snapshots $node TestResultCacheIsExact -
cache-ignores-catalog $node TestResultCacheIsExact -
cache-ignores-clock $node TestResultCacheIsExact -
cache-ignores-held-samples $node TestResultCacheIsExact -
cache-ignores-other-sources $node TestResultCacheIsExact -
cache-ignores-reloads $node TestResultCacheIsExact -
ack-before-commit     $simulation TestLife                    $life
stale-linearizable    $simulation TestLife                    $life
skip-log-fsync        $simulation TestLife                    $life
apply-twice           $simulation TestLife                    $life
stale-series-ref      $simulation TestLife                    $life
hide-foreign-blocks   $simulation TestOwnership               DEUCALION_SEED=1
ignore-staleness      test/robustness/fault  TestNamespaces                  $faults
"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if [ -w /dev/shm ]; then export TMPDIR=/dev/shm; fi
unset DEUCALION_PLANT

# suite BUG PACKAGE TESTS ENVIRONMENT: runs tests and writes their output to $work/out. BUG may be "".
suite() {
  local bin=$work/${2//\//-}.test limit=120
  local env=("DEUCALION_PLANT=$1")
  [ "$4" = - ] || IFS=, read -ra env <<<"$4,DEUCALION_PLANT=$1"
  [ "$2" != test/robustness/fault ] || limit=600 # A run takes a minute and has its own timeouts.
  [ "$2" != "$simulation" ] || limit=300
  [ "${CLOCK:-}" != simulated ] || limit=0
  (cd "$2" && env "${env[@]}" DEUCALION_BIN="$work/deucalion" timeout --foreground --kill-after=5 $((limit ? limit + 30 : 0)) \
    "$bin" -test.run "^$3\$" -test.timeout "${limit}s" -test.v) >"$work/out" 2>&1
}

# can_fault reports whether the fault suite can run here.
can_fault() {
  local program
  [ "$(id -u)" -eq 0 ] || return
  for program in haproxy ip iptables nsenter; do
    command -v "$program" >/dev/null || return
  done
}

wanted() { [ "$#" -eq 1 ] || [[ " ${*:2} " == *" $1 "* ]]; }

chosen=$(while read -r defect rest; do
  if [ -n "$defect" ] && wanted "$defect" "$@"; then echo "$defect $rest"; fi
done <<<"$plants")
if [ -z "$chosen" ]; then
  echo "unknown injected bug: $*" >&2
  exit 2
fi

case ${CLOCK:-} in
  '') ;;
  simulated) chosen=$(grep " $simulation " <<<"$chosen") || exit 0 ;;
  real) chosen=$(grep -v " $simulation " <<<"$chosen") || exit 0 ;;
  *)
    echo "CLOCK must be real or simulated" >&2
    exit 2
    ;;
esac

if ! can_fault && grep -q ' test/robustness/fault ' <<<"$chosen"; then
  echo "skipping the fault suite: it needs root, haproxy, iproute2 and iptables"
  chosen=$(grep -v ' test/robustness/fault ' <<<"$chosen") || exit 0
fi

echo "building"
while read -r pkg; do
  go test -c -tags disable_grpc_modules,remove_all_sd,plants,simulation -ldflags=-checklinkname=0 -o "$work/${pkg//\//-}.test" "./$pkg" || exit 1
done < <(awk '{print $2}' <<<"$chosen" | sort -u)
if grep -q ' test/robustness/fault ' <<<"$chosen"; then
  go build -tags plants,faults,disable_grpc_modules,remove_all_sd -o "$work/deucalion" ./cmd/deucalion || exit 1
fi

failed=0
while read -r pkg tests env; do
  start=$SECONDS
  if suite "" "$pkg" "$tests" "$env"; then
    printf '%-22s %-15s %-36s passed in %3d s\n' "-" "$pkg" "$tests" $((SECONDS - start))
  else
    printf '%-22s %-15s %-36s FAILED WITHOUT A BUG\n' "-" "$pkg" "$tests"
    cat "$work/out"
    failed=1
  fi
done < <(awk '{print $2, $3, $4}' <<<"$chosen" | sort -u)

while read -r defect pkg tests env; do
  start=$SECONDS
  if suite "$defect" "$pkg" "$tests" "$env"; then
    verdict="NOT DETECTED"
    failed=1
  elif grep -q '^--- FAIL: ' "$work/out"; then
    verdict=$(printf 'detected in %3d s' $((SECONDS - start)))
  else
    verdict="HUNG OR CRASHED"
    tail -n 30 "$work/out"
    failed=1
  fi
  printf '%-22s %-15s %-36s %s\n' "$defect" "$pkg" "$tests" "$verdict"
  if [ -n "${VERBOSE:-}" ]; then grep -v '^time=' "$work/out" | grep -iE -m 8 'error|lost|differ|_test.go' ; fi
done <<<"$chosen"
exit $failed
