# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

apiVersion: v2
name: deucalion
description: A highly available Prometheus server that replicates every sample across three nodes.
type: application
# Without "-0", versions such as v1.31.2-gke.100 would not match.
kubeVersion: ">=1.30.0-0"
version: 0.10.0-dev
appVersion: 0.10.0-dev
