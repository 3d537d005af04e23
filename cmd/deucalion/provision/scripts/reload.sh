#!/bin/sh
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Usage: reload.sh
#
# Makes the node read its files again.
set -eu
systemctl reload deucalion
