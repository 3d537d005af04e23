#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# debian-tree.sh PACKAGE...: prints the path of a tar file for "docker import", with a minimal
# system of this machine's Debian release and these packages. The first call for a set of packages
# needs root or sudo, and the mirror that apt uses.
set -euo pipefail

cache=${XDG_CACHE_HOME:-$HOME/.cache}
# shellcheck disable=SC1091
suite=$(. /etc/os-release && echo "$VERSION_CODENAME")
packages=$(printf '%s\n' "$@" | LC_ALL=C sort -u | paste -sd,)
tar=$cache/deucalion/debian/$suite-$(sha256sum <<<"$packages" | cut -c1-12).tar
mkdir -p "$(dirname "$tar")"

# mirror prints the URL from which apt gets the release itself, as opposed to its updates.
mirror() {
  # shellcheck disable=SC2016
  apt-get indextargets --format '$(REPO_URI)' "Identifier: Packages" "Codename: $suite" \
    "Component: main" "Origin: Debian" | sed -n 1p
}

build() {
  sudo=()
  [ "$(id -u)" -eq 0 ] || sudo=(sudo)
  PATH=$PATH:/usr/sbin
  if ! command -v debootstrap >/dev/null; then
    echo 'debootstrap is not installed; run "make deps"' >&2
    exit 1
  fi
  [ -n "$(mirror)" ] || "${sudo[@]}" apt-get update -qq </dev/null
  url=$(mirror)
  if [ -z "$url" ]; then
    echo "apt has no mirror for Debian $suite" >&2
    exit 1
  fi
  eval "$(apt-config shell proxy Acquire::http::Proxy)"
  proxy=${proxy:-${http_proxy:-}}

  work=$(mktemp -d "$tar.XXXXXX")
  trap '"${sudo[@]}" rm -rf --one-file-system "$work"' EXIT
  echo "building a Debian $suite tree with ${packages:-no extra packages}"
  # The mount namespace keeps debootstrap's mounts of /proc and /sys from outliving it.
  if ! "${sudo[@]}" env ${proxy:+"http_proxy=$proxy"} unshare --mount debootstrap --variant=minbase \
    ${packages:+"--include=$packages"} "$suite" "$work/root" "$url" >"$work/log" 2>&1; then
    tail -n 20 "$work/log" "$work/root/debootstrap/debootstrap.log"
    exit 1
  fi
  "${sudo[@]}" tar -C "$work/root" --numeric-owner --exclude='./var/cache/apt/archives/*.deb' \
    --exclude='./var/lib/apt/lists/*_*' -c . >"$work/tar"
  mv "$work/tar" "$tar"
}

(
  flock 9
  [ -e "$tar" ] || build
) >&2 9>"$tar.lock"
echo "$tar"
