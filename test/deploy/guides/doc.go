// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package guides tests the files in deploy/ and the procedures in docs/.
//
// It checks the dashboard and the alerts against the metrics of three real nodes under load: every
// metric and label that they use exists, every panel shows data, and no alert fires on a healthy
// cluster. It validates the Kubernetes manifests and the systemd unit, and runs the documented
// migration commands on machines that are simulated with Linux namespaces.
package guides
