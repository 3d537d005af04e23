#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Creates the user, the data directory and the argument file. It does not start or restart the
# service, because the nodes of a cluster must not all restart at once.
set -e
if ! getent passwd deucalion >/dev/null; then
  useradd --system --user-group --home-dir /var/lib/deucalion --no-create-home --shell /usr/sbin/nologin deucalion
fi
[ -d /var/lib/deucalion ] || install -d -m 750 -o deucalion -g deucalion /var/lib/deucalion
# The file is not part of the package, so that no upgrade asks about the operator's version.
args=/etc/deucalion/deucalion.args
[ -e "$args" ] || [ -L "$args" ] || install -m 644 /usr/share/deucalion/deucalion.args "$args"
# A downgrade from 0.7.0 or 0.8.0 may have left this file, which would override the unit's command.
rm -f /usr/lib/systemd/system/deucalion.service.d/00-argument-file.conf
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
