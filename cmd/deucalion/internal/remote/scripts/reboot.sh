#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: reboot.sh check|run
#
# Reboots the machine, if its node starts at boot.
set -eu
if ! systemctl is-enabled --quiet deucalion; then
  echo 'the node would not start after a reboot; run "sudo systemctl enable deucalion" on its machine' >&2
  exit 1
fi
if [ "$1" = run ]; then
  # The shutdown may end the connection, so the exit code does not always arrive.
  echo "reboot requested"
  systemctl reboot || { echo "reboot failed" && exit 1; }
fi
