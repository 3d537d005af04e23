#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# apidiff.sh REF...: fails if the exported Go API has changed incompatibly since one of the commits,
# except as listed in api-exceptions.txt, or has grown since the last of them, except as listed in
# api-additions.txt. It covers all importable packages outside test/.
set -euo pipefail

if [ $# -eq 0 ]; then
  echo "usage: $0 REF..." >&2
  exit 2
fi
cd "$(dirname "$0")/../../.."
exceptions=test/upgrade/testdata/api-exceptions.txt
moves=test/upgrade/testdata/api-moves.sed
additions=test/upgrade/testdata/api-additions.txt
# These constants hold format versions, which grow with every new format or release.
ignored='^\./(fsm/entry\.Level(PreviousRelease)?|fsm/snapshot\.Version): value changed '
# cluster.Node and fsm.FSM contain locks and must not be copied, so only the methods of their pointer
# types matter.
ignored+='|, method set of (Node|FSM): removed$'
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

# The tests are built with these flags too, so the compiled packages are shared with them.
export CGO_ENABLED=0 GOFLAGS='-buildvcs=false -trimpath -tags=disable_grpc_modules,remove_all_sd'
export GOGC=${GOGC:-400}
apidiff=$(go -C test/tools tool -n apidiff)
module=$(go list -m)
"$apidiff" -m -w "$dir/current" "$module"

# The API of a commit depends only on the tools and their settings.
tools=$({ go env GOVERSION GOOS GOARCH GOFLAGS && cat test/tools/go.sum; } | git hash-object --stdin)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/deucalion/apidiff/$tools
mkdir -p "$cache"

# record REF FILE: writes the API of a commit to a file, atomically because clones share the cache.
record() {
  test/tools/scripts/checkout.sh "$1" "$dir/source"
  rm -r "$dir/source/test" "$dir/source/cmd"
  (cd "$dir/source" && "$apidiff" -m -w "$2.$$" "$module")
  mv "$2.$$" "$2"
  rm -r "$dir/source"
}

result=0
for ref in "$@"; do
  # If the commit is unknown, checkout.sh reports it.
  released=$cache/$(git rev-parse --quiet --verify "$ref^{commit}" || echo unknown)
  [ -s "$released" ] || record "$ref" "$released"
  if ! "$apidiff" -m -incompatible "$released" "$dir/current" >"$dir/changes" 2>"$dir/log"; then
    cat "$dir/log" >&2
    exit 1
  fi
  if sed -n "s|$module/||g; s|^- ||p" "$dir/changes" | sed -Ef "$moves" |
    grep -vxF -f "$exceptions" | grep -Ev "$ignored"; then
    echo "These changes break Go code that compiles against $ref." >&2
    echo "Keep the old name and signature as a deprecated alias or forwarder." >&2
    result=1
  else
    echo "The Go API is compatible with $ref, except as listed in $exceptions."
  fi
done

# Every released name must be kept, so a new one needs a reason. The list must match exactly, so that
# a release empties it.
if ! "$apidiff" -m "$released" "$dir/current" >"$dir/changes" 2>"$dir/log"; then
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
