// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package defaults holds the defaults that the command and package server apply only under a
// condition, so that they cannot be values in server.DefaultConfig.
package defaults

const (
	// Version is the version of a program that was built without -ldflags. It is a copy of the file
	// VERSION; TestCopiesOfVersion compares them.
	Version = "0.9.0-dev"
	// ConfigFile is the Prometheus configuration file if none is named. It need not exist.
	ConfigFile = "prometheus.yml"
	// SingleNodeAddress is the cluster address of a node that has neither peers nor credentials.
	SingleNodeAddress = "127.0.0.1:9190"
)
