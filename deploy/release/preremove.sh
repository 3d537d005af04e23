#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Stops the service only on removal. Upgrades also run this script: dpkg passes "upgrade", and rpm
# passes 1.
set -e
case "$1" in
remove | 0) if [ -d /run/systemd/system ]; then systemctl disable --now deucalion; fi ;;
esac
