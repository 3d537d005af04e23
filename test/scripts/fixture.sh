#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# fixture.sh VERSION: records the on-disk state of this tree for the upgrade tests.
#
# test/upgrade/testdata/VERSION.tar.gz is the data directory of one node after a kill -9, with a
# snapshot and a log tail. VERSION.json holds the query results from before the kill. The data covers
# writes, deletes, imports, remote-write positions and held samples of HA replicas.
#
# Run it once on the commit of each release, and for each new log format level. It never overwrites
# an existing recording.
set -euo pipefail

version=$1
cd "$(dirname "$0")/../.."
target=test/upgrade/testdata/$version
mkdir -p "$(dirname "$target")"
if [ -e "$target.tar.gz" ]; then
  echo "$target.tar.gz already exists" >&2
  exit 1
fi
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT
DEUCALION_FIXTURE=$out go test -timeout 10m -count 1 -run '^TestMakeFixture$' ./test/upgrade
# Log segments are preallocated and nearly empty, so store them as sparse files.
tar --create --sparse --hole-detection=raw --sort=name --owner=0 --group=0 --numeric-owner -C "$out/data" . |
  gzip -9 -n >"$target.tar.gz"
cp "$out/answers.json" "$target.json"
ls -l "$target".*
