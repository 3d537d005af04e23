#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# modules.sh [--fix]: fails if a Go module is not tidy, or if its toolchain or its dependency
# versions have drifted from those of the root module. --fix rewrites go.mod and go.sum instead.
#
# Modules share compiled packages only if they agree on the versions of everything that those
# import. A module keeps a newer version if one of its own dependencies requires it.
set -euo pipefail
cd "$(dirname "$0")/../../.."

if [ "${1:---fix}" != --fix ]; then
  echo "usage: $0 [--fix]" >&2
  exit 2
fi
# Tests and benchmarks compare with Prometheus, Thanos and VictoriaMetrics, so those keep the versions
# of their releases. The linters have almost no package in common with the root module.
independent=" . test/tools test/tools/stock test/tools/thanos test/tools/victoria "
# These compile only against an older release of Prometheus.
own_prometheus=" test/conformance/clients/oldclient test/deploy/operator "

# alignment DIR: prints the flags of "go mod edit" that select the root module's versions.
alignment() {
  local keep=
  [[ $own_prometheus != *" $1 "* ]] || keep=github.com/prometheus/prometheus
  awk -v keep="$keep" '
    { sub(/^require /, "") }
    $2 !~ /^v[0-9]/ || $1 == keep { next }
    NR == FNR { root[$1] = $2; next }
    $1 in root { print "-require=" $1 "@" root[$1] }
  ' go.mod "$1/go.mod"
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
modules=$(git ls-files --cached --others --exclude-standard '*/go.mod' ':!*/testdata/*')
# An older Go would otherwise download one toolchain for each module.
toolchain=$(awk '$1 == "toolchain" {print $2}' go.mod)
result=0
for module in go.mod $modules; do
  [ -e "$module" ] || continue
  dir=$(dirname "$module")
  rm -f "$work/go.sum"
  cp "$module" "$work"
  [ ! -e "$dir/go.sum" ] || cp "$dir/go.sum" "$work"
  if [[ $independent != *" $dir "* ]]; then
    alignment "$dir" | xargs go mod edit -fmt -modfile="$work/go.mod"
  fi
  go mod edit -toolchain="${toolchain:-none}" -modfile="$work/go.mod"
  go -C "$dir" mod tidy -modfile="$work/go.mod"
  for wanted in "$work"/go.*; do
    file=$dir/$(basename "$wanted")
    if [ $# -gt 0 ]; then
      cp "$wanted" "$file"
    elif ! diff -U0 --label "$file" --label wanted "$file" "$wanted"; then
      echo "$file is untidy or has drifted. Run: test/tools/scripts/modules.sh --fix" >&2
      result=1
    fi
  done
done
exit "$result"
