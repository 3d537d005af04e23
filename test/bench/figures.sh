#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Measures the figures of docs/background/performance.md, and saves them in bin/bench.md. "make
# bench" builds the four binaries in bin/ first. Run it on an idle machine, and as root, because
# disk writes are not measured otherwise. A failed command does not stop the following ones.

set -uo pipefail
cd "$(dirname "$0")/../.." || exit

readonly report=bin/bench.md
readonly stock=--stock=bin/prometheus
readonly victoria=--victoria=bin/victoria-metrics
failed=0

describe_setup() {
  echo "# Benchmark results"
  echo
  echo "- Date: $(date -u +%F)"
  echo "- Server: $(bin/deucalion --version 2>&1 | sed -n 1p)"
  echo "- Prometheus: $(bin/prometheus --version 2>&1 | sed -n 1p)"
  echo "- VictoriaMetrics: $(sed -n 's|^require .*/VictoriaMetrics v||p' test/tools/victoria/go.mod)"
  echo "- CPU: $(nproc) cores of $(awk -F ': ' '/^model name/ {print $2; exit}' /proc/cpuinfo)"
  echo "- Memory: $(awk '/^MemTotal/ {printf "%.0f", $2 / 1024 / 1024}' /proc/meminfo) GiB"
  echo "- File system: $(findmnt --noheadings --output=FSTYPE --target "${TMPDIR:-/tmp}")"
  echo "- Load average before the start: $(cut -d ' ' -f 1-3 /proc/loadavg)"
}

# measure TITLE ARGUMENTS... runs deucalion-bench.
measure() {
  local title=$1 start=$SECONDS
  shift
  printf '\n## %s\n\n    bin/deucalion-bench %s\n\n' "$title" "$*"
  if ! bin/deucalion-bench "$@" 2>&1; then
    printf '\nFAILED\n'
    failed=1
  fi
  printf '\nThis took %d seconds.\n' $((SECONDS - start))
}

measure_all() {
  # deucalion-bench handles an interrupt, so the shell would go on to the next command.
  trap 'exit 130' INT
  describe_setup
  # These workloads mostly wait, so they can share the machine.
  measure "Scraping and remote write" shapes "$stock" "$victoria" --repeat=1 --parallel=9 \
    --warm-up=75s --duration=2m --shape=idle --shape=small --shape=plain --shape=targets --shape=giant \
    --shape=agents --shape=devices --shape=exporters --shape=exporters-large
  measure "Dashboard queries" dashboards "$stock" "$victoria" --repeat=3
  measure "Every kind of read" reads "$stock" "$victoria"
  measure "Every kind of write" writes "$stock" "$victoria" --range=10m
  measure "Failover" failover --repeat=3
  return "$failed"
}

measure_all | tee "$report"
