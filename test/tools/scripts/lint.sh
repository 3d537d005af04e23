#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# lint.sh CHECK: runs one static check on the work tree, including untracked files.
#
#   actions  actionlint, with ShellCheck for the commands in the workflows
#   calls    no direct use of a library function that has a wrapper (typecheck/forbidden.go)
#   format   gofumpt
#   go       the Go type checker; go vet and staticcheck on the changed packages, or all with ALL=1
#   lua      luacheck
#   macos    the tests that do not need Linux compile for macOS
#   modules  every Go module is tidy, and has the root module's dependency versions
#   onestep  no assignment inside "if", other than errors and ok, in changed lines
#   shell    ShellCheck
#   web      ESLint, and the TypeScript compiler for the web UI
set -euo pipefail
cd -P "$(dirname "$0")/../../.."

check=${1:-}
exemptions=test/tools/lint-exemptions.txt
# These are the flags of the tests, so that both share the build cache. With -trimpath, other clones
# share it too.
tags=disable_grpc_modules,remove_all_sd,e2e,simulation,record
export CGO_ENABLED=0 GOFLAGS='-buildvcs=false -trimpath' GOGC=${GOGC:-400}
cache=${XDG_CACHE_HOME:-$HOME/.cache}/deucalion
export STATICCHECK_CACHE=$cache/staticcheck

# A check continues after a finding, so that one run reports all of them.
result=0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

require() {
  command -v "$1" >/dev/null && return
  echo "$1 is not installed; run \"make deps\"" >&2
  exit 1
}

# tool NAME: builds a tool of test/tools/go.mod and prints its path.
tool() { go -C test/tools tool -n "$1"; }

# files PATHSPEC...: prints the matching files that exist and that Git does not ignore.
files() {
  local file
  git ls-files -z --cached --others --exclude-standard -- "$@" | while IFS= read -rd '' file; do
    [ ! -f "$file" ] || echo "$file"
  done
}

# search ARG...: is "git grep" on the same files. It succeeds even if nothing matches.
search() { git -c core.quotePath=false grep --untracked -IE "$@" || [ $? -eq 1 ]; }

# on_files COMMAND...: runs a command on the files in standard input, except the exempt ones.
on_files() {
  awk -v check="$check" 'NR == FNR {if ($1 == check) exempt[$2]; next} !($0 in exempt)' "$exemptions" - |
    sort -u | tr '\n' '\0' | xargs -0 -r "$@"
}

verify_exemptions() {
  local name file
  while read -r name file; do
    if [ "$name" = "$check" ] && [ ! -f "$file" ]; then
      echo "$exemptions: $file no longer exists; remove or rename the entry" >&2
      result=1
    fi
  done <"$exemptions"
}

check_actions() {
  local actionlint
  # actionlint would silently omit ShellCheck.
  require shellcheck
  actionlint=$(tool actionlint)
  files '.github/workflows/*.yml' '.github/workflows/*.yaml' | on_files "$actionlint" -pyflakes= || result=1
  awk '/^```/ {inside = $0 == "```yaml"; next} inside' docs/how-to/compose.md |
    "$actionlint" -pyflakes= -stdin-filename 'the workflow in docs/how-to/compose.md' - || result=1
}

check_calls() {
  local typecheck
  typecheck=$(tool typecheck)
  "$typecheck" -forbidden -test=false -tags "$tags" ./... || result=1
}

check_format() {
  local gofumpt
  gofumpt=$(tool gofumpt)
  if ! search -L '^// Code generated .* DO NOT EDIT' -- '*.go' ':!*/testdata/*' |
    on_files "$gofumpt" -d; then
    echo "To format a file, run: go tool -modfile=test/tools/go.mod gofumpt -w FILE" >&2
    result=1
  fi
}

# analyze MODULE TAGS PACKAGE...: runs go vet and staticcheck.
analyze() {
  local failed=
  [ $# -gt 2 ] || return 0
  # stdmethods requires every Seek method to match io.Seeker, which chunkenc.Iterator does not.
  go -C "$1" vet -stdmethods=false -tags "$2" "${@:3}" || failed=1
  (cd "$1" && "$staticcheck" -tags "$2" "${@:3}") || failed=1
  if [ -n "$failed" ]; then
    echo "The findings above are in the module $1/go.mod, with the tags $2." >&2
    result=1
  fi
}

# constrained_by TAG: prints the Go files whose build constraint names the tag.
constrained_by() { search -l "^//go:build.*[ !(]$1([ )]|\$)" -- '*.go' ':!*/testdata/*'; }

packages_of() { sed 's|^|./|; s|/[^/]*$||' | sort -u; }

# unconstrained TAG: prints an overlay without the build constraints that name the tag.
unconstrained() {
  local file replacements=
  for file in $(constrained_by "$1"); do
    mkdir -p "$work/$(dirname "$file")"
    sed 's|^//go:build.*|//|' "$file" >"$work/$file"
    replacements+="\"$PWD/$file\": \"$work/$file\","
  done
  echo "{\"Replace\": {${replacements%,}}}"
}

# analyze_changed analyzes the packages of the root module whose files differ from those of the last
# run without findings. Their importers would take minutes after a change in a low layer.
analyze_changed() {
  local record packages
  record=$cache/analyzed/$({ go version && cat go.mod test/tools/go.mod test/tools/scripts/lint.sh; } | git hash-object --stdin)
  mkdir -p "$cache/analyzed"
  [ "${ALL:-0}" = 0 ] || rm -f "$record"
  touch "$record"
  files '*.go' >"$work/files"
  paste "$work/files" <(git hash-object --stdin-paths <"$work/files") >"$work/hashes"
  sort "$record" "$work/hashes" | uniq -u | cut -f 1 | packages_of >"$work/changed"
  go list -e -find -tags "$tags" -f '{{.Dir}}' ./... | sed "s|^$PWD|.|" | sort >"$work/packages"
  read -ra packages <<<"$(comm -12 "$work/changed" "$work/packages" | xargs)"

  # Unsetting remove_all_sd would compile and analyze its dependencies for minutes.
  unconstrained remove_all_sd >"$work/overlay.json"
  GOFLAGS="$GOFLAGS -overlay=$work/overlay.json" analyze . "$tags" "${packages[@]}"
  [ "$result" -ne 0 ] || cp "$work/hashes" "$record"
}

check_go() {
  local staticcheck typecheck modules module packages found
  staticcheck=$(tool staticcheck)
  typecheck=$(tool typecheck)
  "$typecheck" -tags "$tags" ./... || result=1
  analyze_changed
  read -ra packages <<<"$(constrained_by faults | packages_of | xargs)"
  analyze . "$tags,faults" "${packages[@]}"
  modules=$(files '*/go.mod' ':!*/testdata/*')
  for module in $modules; do
    module=$(dirname "$module")
    # A module that only pins the version of a program has no package.
    if ! found=$(go -C "$module" list -e -find -tags "$tags" ./... 2>"$work/log"); then
      cat "$work/log" >&2
      result=1
    fi
    [ -z "$found" ] || analyze "$module" "$tags" ./...
  done
}

check_lua() {
  require luacheck
  # HAProxy provides these globals.
  files '*.lua' | on_files luacheck --quiet --no-color --read-globals core act -- || result=1
}

check_macos() {
  local typecheck
  typecheck=$(tool typecheck)
  export GOOS=darwin GOARCH=arm64
  "$typecheck" ./... || result=1
  # "make test" also runs these process tests.
  "$typecheck" -tags "$tags" ./test/framework/... ./test/e2e/admin ./test/robustness/fault || result=1
}

check_shell() {
  require shellcheck
  {
    files '*.sh' '*.bash'
    search -n '^#!.*[/ ](ba|da)?sh([[:space:]]|$)' | sed -n 's/:1:#!.*//p'
  } | on_files shellcheck --external-sources --format=gcc || result=1
}

check_web() {
  local project eslint=test/tools/eslint
  require npm
  for project in "$eslint" ui; do
    [ "$project/node_modules/.package-lock.json" -nt "$project/package-lock.json" ] ||
      (cd "$project" && npm ci --prefer-offline --no-audit --no-fund)
  done
  files '*.[jt]s' '*.[jt]sx' '*.[cm][jt]s' |
    on_files "$eslint/node_modules/.bin/eslint" --config "$eslint/config.js" --max-warnings 0 || result=1
  (cd ui && npm run --silent check) || result=1
}

case $check in
actions) check_actions ;;
calls) check_calls ;;
format) check_format ;;
go) check_go ;;
lua) check_lua ;;
macos) check_macos ;;
modules) test/tools/scripts/modules.sh ;;
onestep) "$(tool onestep)" ;;
shell) check_shell ;;
web) check_web ;;
*) echo "usage: $0 actions|calls|format|go|lua|macos|modules|onestep|shell|web" >&2 && exit 2 ;;
esac
verify_exemptions
exit "$result"
