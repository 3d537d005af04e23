#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# The data directory, the operator's files and the deucalion user are kept on purpose.
set -e
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
