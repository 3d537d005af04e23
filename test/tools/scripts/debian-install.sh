#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# debian-install.sh PROGRAM[=PACKAGE]...: installs the Debian packages of missing programs, without
# starting their services.
set -euo pipefail

missing=()
for want in "$@"; do
  command -v "${want%%=*}" >/dev/null || missing+=("${want#*=}")
done
[ ${#missing[@]} -gt 0 ] || exit 0

# Suites run concurrently, and apt-get fails instead of waiting for another one. Any user can lock
# this directory.
exec 9</etc/apt
if ! flock --timeout 1800 9; then
  echo "another installation has held the lock on /etc/apt for 30 minutes" >&2
  exit 1
fi

echo "installing ${missing[*]}"
sudo=()
[ "$(id -u)" -eq 0 ] || sudo=(sudo)
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
  # A policy that exits with 101 stops invoke-rc.d from starting services.
  printf '#!/bin/sh\nexit 101\n' | "${sudo[@]}" tee "$policy" >/dev/null
  "${sudo[@]}" chmod 755 "$policy"
  trap '"${sudo[@]}" rm -f "$policy"' EXIT
fi
export DEBIAN_FRONTEND=noninteractive
"${sudo[@]}" apt-get update -qq </dev/null
"${sudo[@]}" apt-get install -y -qq --no-install-recommends "${missing[@]}" </dev/null
