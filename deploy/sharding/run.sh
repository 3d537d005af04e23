#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: run.sh [DEUCALION [THANOS [DIR]]]
#
# Runs two three-node clusters, an HAProxy for each, and Thanos Query on the loopback interface until
# Ctrl-C. The clusters divide the targets in DIR/targets.yml, which initially lists the six nodes.
#
# QUERY_PORT sets the HTTP port of Thanos Query. SHARD0_PORTS and SHARD1_PORTS each list the port of
# HAProxy, three HTTP ports and three cluster ports.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
deucalion=${1:-bin/deucalion}
thanos=${2:-bin/thanos}
dir=${3:-.cluster/sharding}
query_port=${QUERY_PORT:-10902}
shards=(
  "${SHARD0_PORTS:-10910 9090 9092 9094 9190 9192 9194}"
  "${SHARD1_PORTS:-10911 9290 9292 9294 9390 9392 9394}"
)
PATH=$PATH:/usr/sbin # Debian installs haproxy there.
pids=()
names=()

fail() {
  echo "$*" >&2
  exit 1
}

start() { # NAME COMMAND...
  "${@:2}" >"$dir/$1.log" 2>&1 &
  pids+=($!)
  names+=("$1")
}

# shellcheck disable=SC2317 # called by the trap
stop() {
  trap '' INT TERM
  kill -TERM ${pids[@]+"${pids[@]}"} 2>/dev/null || true
  wait
  echo "all stopped; the data is kept in $dir"
}

check_running() {
  for i in "${!pids[@]}"; do
    kill -0 "${pids[i]}" 2>/dev/null ||
      fail "${names[i]} exited; last lines of $dir/${names[i]}.log:"$'\n'"$(tail -n 25 "$dir/${names[i]}.log")"
  done
}

await() { # DESCRIPTION COMMAND...
  until "${@:2}" 2>/dev/null; do
    check_running
    [ "$SECONDS" -lt 120 ] || fail "$1 is not ready after 2 minutes; see the logs in $dir"
    sleep 0.5
  done
}

for program in "$deucalion" "$thanos" haproxy curl; do
  command -v "$program" >/dev/null || fail "$program was not found; see docs/how-to/sharding.md"
done
for shard in 0 1; do
  [[ "${shards[shard]} " =~ ^([0-9]+ ){7}$ ]] || fail "SHARD${shard}_PORTS must be seven ports, separated by spaces"
done
# A second copy would overwrite the logs of the first, and take its servers for its own.
for port in $query_port ${shards[*]}; do
  if (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then
    fail "port $port is in use; is the example already running?"
  fi
done
mkdir -p "$dir/shard0" "$dir/shard1"
[ -e "$dir/targets.yml" ] || for shard in 0 1; do
  read -r -a ports <<<"${shards[shard]}"
  printf -- '- targets: ["127.0.0.1:%s"]\n' "${ports[@]:1:3}"
done >"$dir/targets.yml"

trap 'exit 130' INT
trap 'exit 143' TERM
trap stop EXIT
endpoints=()
for shard in 0 1; do
  read -r -a ports <<<"${shards[shard]}"
  sed "s/@SHARD@/$shard/" "$here/prometheus.yml" >"$dir/shard$shard/prometheus.yml"
  start "shard$shard" env DEUCALION_PORTS="${ports[*]:1}" "$here/../cluster.sh" "$deucalion" "$dir/shard$shard"
  # With -dR, HAProxy fails if its port is in use, instead of sharing it with another HAProxy.
  start "haproxy$shard" env DEUCALION_LISTEN="127.0.0.1:${ports[0]}" DEUCALION_NODE1="127.0.0.1:${ports[1]}" \
    DEUCALION_NODE2="127.0.0.1:${ports[2]}" DEUCALION_NODE3="127.0.0.1:${ports[3]}" haproxy -dR -f "$here/haproxy.cfg"
  # Thanos Query silently omits an unavailable endpoint unless it is strict.
  endpoints+=(--endpoint-strict="127.0.0.1:${ports[0]}")
done
for shard in 0 1; do
  await "shard $shard" grep -q '^n3 is ready' "$dir/shard$shard.log"
  sed -n "/ is ready/s/^/shard $shard: /p" "$dir/shard$shard.log"
done

start thanos "$thanos" query "${endpoints[@]}" --no-query.partial-response \
  --http-address="127.0.0.1:$query_port" --grpc-address=127.0.0.1:0
await "Thanos Query" curl -fs --noproxy '*' -m 5 -o /dev/null "http://127.0.0.1:$query_port/api/v1/query?query=up"
echo "Thanos Query is ready: http://127.0.0.1:$query_port"
echo "The first samples arrive within one scrape interval."
echo "Ctrl-C stops everything. A node that exits is restarted after 5 s."
while sleep 1; do
  check_running
done
