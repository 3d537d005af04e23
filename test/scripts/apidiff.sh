#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# apidiff.sh REF: fails if the exported Go API has changed incompatibly since the commit REF. It
# covers all importable packages outside test/.
set -euo pipefail

ref=$1
cd "$(dirname "$0")/../.."
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# These constants hold the newest format version, so they grow with every new format.
versions='^- \./(fsm/entry\.Level|fsm/snapshot\.Version): value changed '

test/scripts/checkout.sh "$ref" "$dir/src"
rm -r "$dir/src/test" "$dir/src/cmd"
apidiff=$(go tool -modfile=test/tools/go.mod -n apidiff)
module=$(go list -m)
# The tests are built with this tag too, so the compiled packages are shared with them.
export GOFLAGS="${GOFLAGS:-} -tags=remove_all_sd"
(cd "$dir/src" && "$apidiff" -m -w "$dir/released" "$module")
"$apidiff" -m -w "$dir/current" "$module"
if ! "$apidiff" -m -incompatible "$dir/released" "$dir/current" >"$dir/changes" 2>"$dir/log"; then
  cat "$dir/log" >&2
  exit 1
fi
if grep -Ev "$versions" "$dir/changes"; then
  echo "These changes break Go code that compiles against $ref." >&2
  echo "Keep the old name and signature as a deprecated alias or wrapper." >&2
  exit 1
fi
echo "The Go API is compatible with $ref."
