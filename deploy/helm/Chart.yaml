# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

apiVersion: v2
name: deucalion
description: A highly available Prometheus server that replicates every sample across three nodes.
type: application
version: 0.7.0-dev
appVersion: 0.7.0-dev
