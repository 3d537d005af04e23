#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Installs Debian's HAProxy, and the tools that generate its certificates and passwords, when they
# are missing.
set -euo pipefail

"$(dirname "$0")/debian-install.sh" haproxy openssl htpasswd=apache2-utils
# sed instead of head, because head closes the pipe early and pipefail would report the SIGPIPE.
haproxy -v | sed -n 1p
