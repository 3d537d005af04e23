// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"strings"

	"github.com/prometheus/common/version"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/cluster/config"
)

// prometheusVersion is the Prometheus release whose API this server implements. Grafana, Thanos and
// other clients choose API features by the version in buildinfo. With only Deucalion's own version
// there, they would assume a Prometheus from 2012.
const prometheusVersion = "3.16.0"

// ownVersion returns Deucalion's version, also in a build that does not set it.
func ownVersion() string { return cmp.Or(version.Version, config.DefaultVersion) }

// buildInfo returns the build information for prometheus_build_info. Deucalion's version is
// appended to Prometheus's as semver build metadata, which version comparisons ignore.
func buildInfo() *v1.PrometheusVersion {
	return &v1.PrometheusVersion{
		Version:   prometheusVersion + "+deucalion." + ownVersion(),
		Revision:  version.GetRevision(),
		Branch:    version.Branch,
		BuildUser: version.BuildUser,
		BuildDate: version.BuildDate,
		GoVersion: version.GoVersion,
	}
}

// apiBuildInfo returns the response for /api/v1/status/buildinfo. Its version has no suffix, because
// pint cannot parse build metadata, and a pre-release suffix would sort before prometheusVersion.
func apiBuildInfo() *v1.PrometheusVersion {
	info := buildInfo()
	info.Version = prometheusVersion
	return info
}

// nodeVersion returns the version that a node shows in /api/v1/cluster. Many builds share a
// pre-release version, so it gets the revision as build metadata. Otherwise the web UI could not
// report an unfinished upgrade between two such builds.
func nodeVersion(release, revision string) string {
	if !strings.Contains(release, "-") || revision == "unknown" {
		return release
	}
	return release + "+" + revision[:min(len(revision), 8)]
}
