#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: run.sh [DEUCALION [THANOS [DIR]]]
#
# Runs the installation of README.md on the loopback interface until Ctrl-C: two three-node
# clusters, a sender, Thanos Query in distributed and in local mode, and Thanos Ruler.
# The clusters divide the targets in DIR/targets.yml, and the sender scrapes those in DIR/pushed.yml.
# Both files initially list the six nodes. "mkdir DIR/shard2" adds a third cluster, and so on.
#
# QUERY_PORT sets the HTTP port of Thanos Query. SHARD0_PORTS, SHARD1_PORTS and so on each list the
# port of HAProxy, three HTTP ports and three cluster ports. The other servers take the first free
# ports in EXTRA_PORTS, by default from 10920: seven, and one for each shard.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
deucalion=${1:-bin/deucalion}
thanos=${2:-bin/thanos}
dir=${3:-.cluster/sharding}
query_port=${QUERY_PORT:-10902}
read -r -a extra_ports <<<"${EXTRA_PORTS:-$(echo {10920..10999})}"
PATH=$PATH:/usr/sbin # Debian installs haproxy there.
shards=()            # The seven ports of each shard.
write_ports=()
pids=()
names=()

fail() {
  echo "$*" >&2
  exit 1
}

start() { # NAME COMMAND...; replaces the process of that name
  local i=0
  while [ "${names[i]:-$1}" != "$1" ]; do i=$((i + 1)); done
  if [ -n "${pids[i]:-}" ]; then
    kill -TERM "${pids[i]}" 2>/dev/null || true
    wait "${pids[i]}" || true
  else
    : >"$dir/$1.log"
  fi
  "${@:2}" >>"$dir/$1.log" 2>&1 &
  pids[i]=$!
  names[i]=$1
}

# shellcheck disable=SC2317 # called by the trap
stop() {
  trap '' INT TERM
  # The writers stop first, because they flush their samples to the shards.
  local writers=() i
  for i in "${!pids[@]}"; do
    case ${names[i]} in sender | ruler) writers+=("${pids[i]}") ;; esac
  done
  kill -TERM ${writers[@]+"${writers[@]}"} 2>/dev/null || true
  for i in {1..25}; do
    kill -0 ${writers[@]+"${writers[@]}"} 2>/dev/null || break
    sleep 0.2
  done
  kill -KILL ${writers[@]+"${writers[@]}"} 2>/dev/null || true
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
  local deadline=$((SECONDS + 120)) output
  until output=$("${@:2}" 2>&1); do
    check_running
    [ "$SECONDS" -lt "$deadline" ] || fail "$1 is not ready after 2 minutes; see the logs in $dir"$'\n'"$output"
    sleep 0.5
  done
}

request() { # PORT/PATH CURL_FLAGS...
  local response
  response=$(curl -sS --noproxy '*' -m 30 -w ' %{http_code}' "${@:2}" "http://127.0.0.1:$1")
  echo "$response"
  [[ $response == *" 200" ]]
}

in_use() { # PORT
  (: <"/dev/tcp/127.0.0.1/$1") 2>/dev/null
}

# A second copy would overwrite the logs of the first, and take its servers for its own.
require_free() { # PORT...
  for port; do
    if in_use "$port"; then fail "port $port is in use; is the example already running?"; fi
  done
}

take_port() { # VARIABLE
  while [ ${#extra_ports[@]} -gt 0 ]; do
    printf -v "$1" %s "${extra_ports[0]}"
    extra_ports=("${extra_ports[@]:1}")
    in_use "${!1}" || [[ " $query_port ${shards[*]} " == *" ${!1} "* ]] || return 0
  done
  fail "EXTRA_PORTS has too few free ports"
}

assign_shard_ports() { # SHARD
  local variable=SHARD$1_PORTS http=$((9090 + 200 * $1)) cluster=$((9190 + 200 * $1))
  shards[$1]=${!variable:-$((10910 + $1)) $http $((http + 2)) $((http + 4)) $cluster $((cluster + 2)) $((cluster + 4))}
  [[ "${shards[$1]} " =~ ^([0-9]+ ){7}$ ]] || fail "$variable must be seven ports, separated by spaces"
  read -r -a ports <<<"${shards[$1]}"
  require_free "${ports[@]}"
}

render() { # SHARD; fills in the template on standard input
  sed "s/@SHARD@/$1/; s/@ADDRESS@/127.0.0.1:${write_ports[$1]}/; s/modulus: 2/modulus: $modulus/"
}

configure_sender() {
  sed '/^remote_write:/q' "$here/sender.yml"
  for shard in "${!shards[@]}"; do
    sed '1,/^remote_write:/d' "$here/sender.yml" | render "$shard"
  done
} >"$dir/sender.yml"

start_shard() { # SHARD
  read -r -a ports <<<"${shards[$1]}"
  take_port port
  write_ports[$1]=$port
  render "$1" <"$here/prometheus.yml" >"$dir/shard$1/prometheus.yml"
  start "shard$1" env DEUCALION_PORTS="${ports[*]:1}" "$here/../cluster.sh" "$deucalion" "$dir/shard$1"
  # With -dR, HAProxy fails if its port is in use, instead of sharing it with another HAProxy.
  start "haproxy$1" env DEUCALION_LISTEN="127.0.0.1:${ports[0]}" DEUCALION_WRITE_LISTEN="127.0.0.1:$port" \
    DEUCALION_NODE1="127.0.0.1:${ports[1]}" DEUCALION_NODE2="127.0.0.1:${ports[2]}" \
    DEUCALION_NODE3="127.0.0.1:${ports[3]}" haproxy -dR -f "$here/haproxy.cfg"
}

await_shard() { # SHARD
  await "shard $1" grep -q '^n3 is ready' "$dir/shard$1.log"
  sed -n "/ is ready/s/^/shard $1: /p" "$dir/shard$1.log"
}

start_query() { # NAME MODE PORT UNGUARDED_PORT FLAGS...
  local endpoints=()
  for shard in "${!shards[@]}"; do
    # Thanos Query silently omits an unavailable endpoint unless it is strict.
    endpoints+=(--endpoint-strict="127.0.0.1:${shards[shard]%% *}")
  done
  start "$1-guard" env GUARD_LISTEN="127.0.0.1:$3" GUARD_THANOS="127.0.0.1:$4" GUARD_SHARDS=${#shards[@]} \
    GUARD_SCRIPT="$here/guard.lua" haproxy -dR -f "$here/guard.cfg"
  start "$1" "$thanos" query --query.mode="$2" "${endpoints[@]}" --no-query.partial-response \
    --http-address="127.0.0.1:$4" --grpc-address=127.0.0.1:0 "${@:5}"
}

start_queries() {
  start_query thanos distributed "$query_port" "$unguarded_port" --endpoint="127.0.0.1:$ruler_grpc_port"
  # Global rules see no shard label, as in one Prometheus.
  start_query thanos-local local "$local_port" "$unguarded_local_port" --query.replica-label=shard
  await "Thanos Query" request "$query_port/api/v1/query?query=count(up)"
  await "Thanos Query in local mode" request "$local_port/api/v1/query?query=count(up)"
}

# The new shard starts with the old modulus, so that it gets no targets before queries include it.
add_shard() {
  local new=${#shards[@]}
  assign_shard_ports "$new"
  start_shard "$new"
  await_shard "$new"
  start_queries
  modulus=${#shards[@]}
  for ((shard = new; shard >= 0; shard--)); do
    render "$shard" <"$here/prometheus.yml" >"$dir/shard$shard/prometheus.yml"
    read -r -a ports <<<"${shards[shard]}"
    for port in "${ports[@]:1:3}"; do
      await "the node on port $port" request "$port/-/reload" -X POST
    done
  done
  configure_sender
  await "the sender" request "$sender_port/-/reload" -X POST
  echo "Shard $new was added."
}

list_nodes() {
  for shard in 0 1; do
    read -r -a ports <<<"${shards[shard]}"
    printf -- '- targets: ["127.0.0.1:%s"]\n' "${ports[@]:1:3}"
  done
}

for program in "$deucalion" "$thanos" haproxy curl; do
  command -v "$program" >/dev/null || fail "$program was not found; see deploy/sharding/README.md"
done
[[ $(haproxy -vv) == *+LUA* ]] || fail "haproxy was built without Lua; see deploy/sharding/README.md"
require_free "$query_port"
mkdir -p "$dir/shard0" "$dir/shard1"
while [ -d "$dir/shard${#shards[@]}" ]; do
  assign_shard_ports ${#shards[@]}
done
modulus=${#shards[@]}
for variable in local_port ruler_port sender_port sender_cluster_port unguarded_port unguarded_local_port ruler_grpc_port; do
  take_port "$variable"
done
[ -e "$dir/rules.yml" ] || cp "$here/rules.yml" "$dir"
[ -e "$dir/targets.yml" ] || list_nodes >"$dir/targets.yml"
# The nodes are not mixed into a user's own targets.
[ -e "$dir/pushed.yml" ] || if [ "$(list_nodes)" = "$(<"$dir/targets.yml")" ]; then
  list_nodes
else
  echo '[]'
fi >"$dir/pushed.yml"

# A signal can arrive twice, because make forwards it. A second exit would cut stop short.
trap 'trap "" INT TERM; exit 130' INT
trap 'trap "" INT TERM; exit 143' TERM
trap stop EXIT
for shard in "${!shards[@]}"; do start_shard "$shard"; done
for shard in "${!shards[@]}"; do await_shard "$shard"; done
configure_sender
start sender "$deucalion" --config.file="$dir/sender.yml" --storage.tsdb.path="$dir/sender" \
  --storage.tsdb.retention.time=1d --web.enable-lifecycle --web.enable-remote-write-receiver \
  --web.listen-address="127.0.0.1:$sender_port" --cluster.listen-address="127.0.0.1:$sender_cluster_port"
start_queries
render 0 <"$here/ruler.yml" >"$dir/ruler.yml"
start ruler "$thanos" rule --query="127.0.0.1:$local_port" --rule-file="$dir/rules.yml" \
  --remote-write.config-file="$dir/ruler.yml" --data-dir="$dir/ruler" \
  --http-address="127.0.0.1:$ruler_port" --grpc-address="127.0.0.1:$ruler_grpc_port"
await "the sender" request "$sender_port/-/ready"
await "Thanos Ruler" request "$ruler_port/-/ready"
await "the list of rules" request "$query_port/api/v1/rules"
echo "The sender is ready: http://127.0.0.1:$sender_port"
echo "Thanos Ruler is ready: http://127.0.0.1:$ruler_port"
echo "Thanos Query in local mode is ready: http://127.0.0.1:$local_port"
echo "Thanos Query is ready: http://127.0.0.1:$query_port"
echo "The first samples arrive within one scrape interval."
echo "Ctrl-C stops everything. A node that exits is restarted after 5 s."
while sleep 1; do
  check_running
  if [ -d "$dir/shard${#shards[@]}" ]; then add_shard; fi
done
