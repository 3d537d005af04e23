#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: reboot.sh check|run
#
# Prints the boot ID. With run, it then reboots the machine. Fails unless the node starts at boot.
set -eu
if ! systemctl is-enabled --quiet deucalion; then
  echo 'the node would not start after a reboot; run "sudo systemctl enable deucalion" on its machine' >&2
  exit 1
fi
boot=$(cat /proc/sys/kernel/random/boot_id)
echo "boot ID $boot"
[ "$1" = run ] || exit 0

# The node must not be left stopped if the connection ends.
trap '' HUP PIPE
# The shutdown may end the connection, so the exit code does not always arrive.
echo "reboot requested"
# An inhibitor can delay the shutdown. A node that ran meanwhile would count for the quorum, and
# another node could be taken down beside it.
if ! systemctl stop deucalion || ! systemctl reboot; then
  # logind refuses a second reboot while it delays the first, and the node must then stay stopped.
  pending=$(busctl get-property org.freedesktop.login1 /org/freedesktop/login1 \
    org.freedesktop.login1.Manager PreparingForShutdown 2>/dev/null) || true
  [ "$pending" != "b true" ] || exit 0
  echo "reboot failed" || true
  systemctl start deucalion
  exit 1
fi
