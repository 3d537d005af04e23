#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# fixture.sh VERSION: records the on-disk state of this tree for the upgrade tests.
#
# test/upgrade/testdata/VERSION.tar.gz is the data directory of one node after a kill -9, with a
# snapshot and a log tail. VERSION.json holds the query results from before the kill. The data covers
# writes, deletes, imports, remote-write positions and held samples of HA replicas.
# VERSION/elections.tar.gz and VERSION/elections.json are the same for a node that was stopped at
# every step of several HA elections. VERSION/bucket.tar.gz and VERSION/bucket.json hold a bucket
# with uploaded blocks and a backup. VERSION/outage.tar.gz and VERSION/outage.json hold three nodes,
# one of which was killed in island mode, and VERSION/outage-samples.json has their samples after the
# merge. VERSION/config.*, VERSION/inheritance.* and VERSION/migration.* each hold a node: with a
# pushed configuration, with a retention that it has inherited from lost nodes, and with a partly
# migrated block. VERSION/init.* hold a directory of "deucalion init". VERSION/replay.* hold a Raft
# log with the requests that the log format levels treat differently.
#
# Run it once on the commit of each release, and for each new log format level. It never overwrites
# an existing recording.
set -euo pipefail

version=$1
cd "$(dirname "$0")/../../.."
target=test/upgrade/testdata/$version
for archive in "$target.tar.gz" "$target"/{elections,bucket,outage,config,inheritance,migration,init,replay}.tar.gz; do
  if [ -e "$archive" ]; then
    echo "$archive already exists" >&2
    exit 1
  fi
done
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
DEUCALION_FIXTURE=$out go test -tags disable_grpc_modules,remove_all_sd,e2e,record -timeout 10m -count 1 -run '^TestMake(Fixture|Elections|Bucket|Episodes|Config|Inheritance|Migration|Init|Replay)$' ./test/upgrade
mkdir -p "$target"
cp "$out"/{elections,bucket,outage,config,inheritance,migration,init,replay}.* "$out/outage-samples.json" "$target"
# Log segments are preallocated and nearly empty, so store them as sparse files.
tar --create --sparse --hole-detection=raw --sort=name --owner=0 --group=0 --numeric-owner -C "$out/data" . |
  gzip -9 -n >"$target.tar.gz"
cp "$out/answers.json" "$target.json"
ls -l "$target".* "$target"/{elections,bucket,outage,config,inheritance,migration,init,replay}.*
