#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: cluster.sh [BINARY [DIR]]
#
# Runs three nodes on the loopback interface until Ctrl-C, and restarts any node that exits. The
# HTTP ports are 9090, 9092 and 9094, and the cluster ports are 9190, 9192 and 9194. Node n1 keeps
# its data in DIR/n1 and logs to DIR/n1.log, and likewise for n2 and n3. The nodes share
# the key in DIR/cluster.key, which is created if it is missing.
#
# By default, the nodes scrape each other and evaluate the alerts in deploy/prometheus.
# DEUCALION_FLAGS adds flags to all nodes; pass --config.file there to use another configuration.
# DEUCALION_PORTS replaces the six ports, in the order above and separated by spaces.
# With DEUCALION_AUTO_RESTART=false, a node that exits stays down, and the script fails once all have.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
bin=${1:-$here/deucalion}
dir=${2:-data}
pids=()
read -r -a ports <<<"${DEUCALION_PORTS:-9090 9092 9094 9190 9192 9194}"
if ! [[ "${ports[*]-} " =~ ^([0-9]+ ){6}$ ]]; then
  echo "DEUCALION_PORTS must be three HTTP ports and three cluster ports, separated by spaces" >&2
  exit 2
fi
auto_restart=${DEUCALION_AUTO_RESTART:-true}
if [ "$auto_restart" != true ] && [ "$auto_restart" != false ]; then
  echo "DEUCALION_AUTO_RESTART must be true or false" >&2
  exit 2
fi

# shellcheck disable=SC2317 # called by the trap
stop() {
  trap '' HUP INT TERM PIPE
  set +e # The terminal, or the program that reads the output, may be gone.
  # Unlike pids, the shell's list includes a node that was started just before the signal.
  # shellcheck disable=SC2046 # one argument per process
  kill -TERM $(jobs -p) 2>/dev/null
  echo "stopping"
  wait
  echo "all stopped; the data is kept in $dir"
}

mkdir -p "$dir"
# A signal can arrive twice, because make forwards it. A second exit would cut stop short.
trap 'trap "" INT TERM; exit 130' INT
trap 'trap "" INT TERM; exit 143' TERM
trap stop EXIT
read -r -a extra <<<"${DEUCALION_FLAGS:-}"
if [[ " ${extra[*]-} " != *" --config.file"* ]]; then
  [ -e "$dir/prometheus.yml" ] || cat >"$dir/prometheus.yml" <<EOF
global: {scrape_interval: 5s, evaluation_interval: 5s}
rule_files: ['$here/prometheus/deucalion-alerts.yml', 'rules.yml']
scrape_configs:
- job_name: deucalion
  static_configs: [{targets: ['127.0.0.1:${ports[0]}', '127.0.0.1:${ports[1]}', '127.0.0.1:${ports[2]}']}]
EOF
  extra+=(--config.file="$dir/prometheus.yml")
fi
if ! [[ " ${extra[*]-} " =~ \ --cluster\.(key-|tls-config|insecure) ]]; then
  "$bin" keygen "$dir/cluster.key" >/dev/null # It keeps an existing key.
  extra+=(--cluster.key-file="$dir/cluster.key")
fi
if [[ " ${extra[*]-} " != *"web.enable-remote-write-receiver "* ]]; then
  extra+=(--web.enable-remote-write-receiver)
fi
start() { # NUMBER
  local i=$1
  # Job control gives the node its own process group, so that Ctrl-C reaches only this script,
  # which then stops the nodes. A second signal would abort their shutdown.
  set -m
  "$bin" \
    --node.id="n$i" \
    --storage.tsdb.path="$dir/n$i" \
    --web.listen-address="127.0.0.1:${ports[i - 1]}" \
    --web.enable-admin-api \
    --web.enable-lifecycle \
    --cluster.listen-address="127.0.0.1:${ports[i + 2]}" \
    --cluster.peer="127.0.0.1:${ports[3]}" \
    --cluster.peer="127.0.0.1:${ports[4]}" \
    --cluster.peer="127.0.0.1:${ports[5]}" \
    --cluster.bootstrap-expect=3 \
    ${extra[@]+"${extra[@]}"} </dev/null >>"$dir/n$i.log" 2>&1 &
  pids[i]=$!
  set +m
}
for i in 1 2 3; do
  start "$i"
done

for i in 1 2 3; do
  port=${ports[i - 1]}
  until (exec 3<>"/dev/tcp/127.0.0.1/$port" && printf 'GET /-/ready HTTP/1.0\r\n\r\n' >&3 && head -n 1 <&3 | grep -q ' 200 ') 2>/dev/null; do
    if ! kill -0 "${pids[i]}" 2>/dev/null; then
      echo "n$i exited; last lines of $dir/n$i.log:" >&2
      tail -n 20 "$dir/n$i.log" >&2
      exit 1
    fi
    sleep 0.2
  done
  echo "n$i is ready: http://127.0.0.1:$port (pid ${pids[i]}, log $dir/n$i.log)"
done
if $auto_restart; then
  echo "Ctrl-C stops all three. A node that exits, for example after kill -9, is restarted after 5 s."
else
  echo "Ctrl-C stops all three. A node that exits, for example after kill -9, stays down."
fi
while [ ${#pids[@]} -gt 0 ]; do
  # The redirection hides the command line that the shell prints when a node is killed.
  { sleep 1; } 2>/dev/null
  for i in "${!pids[@]}"; do
    if ! kill -0 "${pids[i]}" 2>/dev/null; then
      echo "n$i exited; see $dir/n$i.log"
      unset 'pids[i]'
      if $auto_restart; then
        sleep 5
        start "$i"
        echo "n$i restarted (pid ${pids[i]})"
      fi
    fi
  done
done
echo "all nodes have exited" >&2
exit 1
