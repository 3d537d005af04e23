#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Fails if "go mod tidy" would change go.mod or go.sum of any module in the repository.
set -euo pipefail
cd "$(dirname "$0")/../../.."

modules=$(git ls-files go.mod '*/go.mod')
result=0
for file in $modules; do
  dir=$(dirname "$file")
  if ! go -C "$dir" mod tidy -diff; then
    echo "$file is not tidy, or its dependencies could not be fetched. Run: go -C $dir mod tidy" >&2
    result=1
  fi
done
exit $result
