#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Creates the user and the data directory. It does not start or restart the service, because the
# nodes of a cluster must not all restart at once.
set -e
if ! getent passwd deucalion >/dev/null; then
  useradd --system --user-group --home-dir /var/lib/deucalion --no-create-home --shell /usr/sbin/nologin deucalion
fi
[ -d /var/lib/deucalion ] || install -d -m 750 -o deucalion -g deucalion /var/lib/deucalion
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
