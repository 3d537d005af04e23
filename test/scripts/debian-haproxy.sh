#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Installs Debian's HAProxy when it is missing.
set -euo pipefail

"$(dirname "$0")/debian-install.sh" haproxy
# sed instead of head, because head closes the pipe early and pipefail would report the SIGPIPE.
haproxy -v | sed -n 1p
