#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: service-state.sh
#
# Prints the state of the node's service after a keyword, because login scripts can print other lines.
set -eu
echo "service $(systemctl is-active deucalion || true)"
