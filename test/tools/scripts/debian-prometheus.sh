#!/usr/bin/env bash
# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0
#
# Installs Debian's Prometheus, promtool, node exporter and Alertmanager when they are missing.
set -euo pipefail

"$(dirname "$0")/debian-install.sh" prometheus promtool=prometheus prometheus-node-exporter prometheus-alertmanager
# sed instead of head, because head closes the pipe early and pipefail would report the SIGPIPE.
prometheus --version 2>&1 | sed -n 1p
prometheus-node-exporter --version 2>&1 | sed -n 1p
prometheus-alertmanager --version 2>&1 | sed -n 1p
