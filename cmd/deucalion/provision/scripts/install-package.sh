#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: install-package.sh <PACKAGE
#
# Installs the Debian package, which keeps the node's files and restarts nothing.
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cat >deucalion.deb
chmod a+rX . deucalion.deb
DEBIAN_FRONTEND=noninteractive apt-get install -y --reinstall --allow-downgrades \
  -o Dpkg::Options::=--force-confold -o DPkg::Lock::Timeout=120 ./deucalion.deb </dev/null >&2
