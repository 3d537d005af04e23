#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: rebuild.sh check|run keep|discard NODE_ID
#
# Empties the data directory of the node, and starts it. With keep, the contents go into a
# subdirectory, which the node ignores. Unlike renaming the directory, that works for a mount point.
set -eu
# The quorum was checked for NODE_ID, but an alias or an address may lead to another node.
id=$(cat /etc/deucalion/deucalion.args /etc/default/deucalion 2>/dev/null | sed -n 's/^[^#]*--node\.id=\([[:alnum:]._-]*\).*/\1/p')
if [ "$id" != "$3" ]; then
  echo "the flags on this machine have the node ID \"$id\"; name the node by its ID, which must be the host name of its machine" >&2
  exit 1
fi
data=$({
  systemctl show --value --property=Environment deucalion | tr ' ' '\n'
  cat /etc/default/deucalion 2>/dev/null || true
} | tr -d "\r\"'" | sed -n 's/^[[:space:]]*DEUCALION_DATA=//p' | tail -n 1)
if [ ! -d "$data" ]; then
  echo "the service deucalion has no data directory: DEUCALION_DATA is \"$data\"" >&2
  exit 1
fi
cd "$data"
contents() { find . -mindepth 1 -maxdepth 1 ! -name lost+found ! -name old ! -name 'old-*' "$@"; }
if [ ! -e raft ] && [ ! -e lock ] && [ -n "$(contents)" ]; then
  echo "$data is not the data directory of a node, because it has neither raft nor lock" >&2
  exit 1
fi
if [ "$2" = keep ]; then
  # Files vanish while the node runs.
  used=$(contents -exec du -sk {} + 2>/dev/null | awk '{sum += $1} END {printf "%d", sum / 1024}')
  free=$(df -Pm . | awk 'NR == 2 {print $4}')
  if [ "$used" -gt "$free" ]; then
    echo "$data has $free MiB free, but a second copy of the data needs $used MiB; enlarge the volume, or add --discard" >&2
    exit 1
  fi
fi
[ "$1" = run ] || exit 0

# If the machine reboots meanwhile, the node must not start with half of its files.
systemctl disable --now deucalion
exec 9>>lock
if ! flock -n 9; then
  echo "another process uses $data" >&2
  exit 1
fi
old=old-$(date -u +%Y%m%dT%H%M%SZ)
mkdir -m 750 "$old"
chown --reference=. "$old"
# The lock goes last, so that an interrupted run passes the check above.
contents ! -name lock -exec mv -t "$old" {} +
mv lock "$old"
sync . "$old"
exec 9>&-
if [ "$2" = keep ]; then echo "kept $data/$old"; else rm -rf "$old"; fi
systemctl enable --now deucalion
