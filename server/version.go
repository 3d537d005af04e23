// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"github.com/prometheus/common/version"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// prometheusVersion is the Prometheus release whose API this server implements. Grafana, Thanos and
// other clients choose API features by the version in buildinfo. With only Deucalion's own version
// there, they would assume a Prometheus from 2012.
const prometheusVersion = "3.16.0"

// buildInfo is what /api/v1/status/buildinfo shows. Our version is semver build metadata behind Prometheus's, which
// comparisons ignore.
func buildInfo() *v1.PrometheusVersion {
	return &v1.PrometheusVersion{
		Version:   prometheusVersion + "+deucalion." + version.Version,
		Revision:  version.GetRevision(),
		Branch:    version.Branch,
		BuildUser: version.BuildUser,
		BuildDate: version.BuildDate,
		GoVersion: version.GoVersion,
	}
}
