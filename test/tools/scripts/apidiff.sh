#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# apidiff.sh REF...: fails if the exported Go API has changed incompatibly since one of the commits,
# except as listed in api-exceptions.txt, or has grown since the last of them, except as listed in
# api-additions.txt. It covers all importable packages outside test/.
set -euo pipefail

cd "$(dirname "$0")/../../.."
exceptions=test/upgrade/testdata/api-exceptions.txt
additions=test/upgrade/testdata/api-additions.txt
# These constants hold the newest format version, so they grow with every new format.
ignored='^\./(fsm/entry\.Level|fsm/snapshot\.Version): value changed '
# cluster.Node and fsm.FSM contain locks and must not be copied, so only the methods of their pointer
# types matter.
ignored+='|, method set of (Node|FSM): removed$'
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

apidiff=$(go tool -modfile=test/tools/go.mod -n apidiff)
module=$(go list -m)
# The tests are built with this tag too, so the compiled packages are shared with them.
export GOFLAGS="${GOFLAGS:-} -tags=disable_grpc_modules,remove_all_sd"
"$apidiff" -m -w "$dir/current" "$module"

result=0
for ref in "$@"; do
  test/tools/scripts/checkout.sh "$ref" "$dir/$ref"
  rm -r "$dir/$ref/test" "$dir/$ref/cmd"
  (cd "$dir/$ref" && "$apidiff" -m -w "$dir/released" "$module")
  if ! "$apidiff" -m -incompatible "$dir/released" "$dir/current" >"$dir/changes" 2>"$dir/log"; then
    cat "$dir/log" >&2
    exit 1
  fi
  if sed -n "s|$module/||g; s|^- ||p" "$dir/changes" | grep -vxF -f "$exceptions" | grep -Ev "$ignored"; then
    echo "These changes break Go code that compiles against $ref." >&2
    echo "Keep the old name and signature as a deprecated alias or forwarder." >&2
    result=1
  else
    echo "The Go API is compatible with $ref, except as listed in $exceptions."
  fi
done

# Every released name must be kept, so a new one needs a reason. The list must match exactly, so that
# a release empties it.
if ! "$apidiff" -m "$dir/released" "$dir/current" >"$dir/changes" 2>"$dir/log"; then
  cat "$dir/log" >&2
  exit 1
fi
sed -nE "s|$module/||; s|^- (.*): added$|\1|p" "$dir/changes" |
  sed -E '/^package (test|cmd)\//d' | sort -u >"$dir/added"
if awk '!/^#/ {for (i = 2; i <= NF; i++) print "./" $1 "." $i}' "$additions" | sort |
  diff --unified=0 --label "$additions" --label "added since $ref" - "$dir/added"; then
  echo "The Go API has not grown since $ref, except as listed in $additions."
else
  echo "Unexport each new name (+) or move it under internal/. If another package needs it, list it in" >&2
  echo "$additions with the reason. A new package cannot be listed." >&2
  echo "Remove the names (-) that are not new." >&2
  result=1
fi
exit $result
