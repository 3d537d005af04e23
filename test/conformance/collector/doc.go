// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package collector checks that a real OpenTelemetry Collector loses nothing. It sends the same
// metrics to a cluster and to stock Prometheus, by OTLP and by both versions of remote write, with
// the settings from the manual. test/tools/collector builds the Collector.
package collector
