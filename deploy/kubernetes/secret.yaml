# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Holds the cluster key, which the first node generates.
apiVersion: v1
kind: Secret
metadata:
  name: deucalion
