// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

// This file holds the defaults that the command and package server apply only under a
// condition, so that they cannot be values in server.DefaultConfig.

const (
	// DefaultVersion is the version of a program that was built without -ldflags. It is a copy of
	// the file VERSION; TestCopiesOfVersion compares them.
	DefaultVersion = "0.10.0-dev"
	// DefaultFile is the Prometheus configuration file if none is named. It need not exist.
	DefaultFile = "prometheus.yml"
	// SingleNodeAddress is the cluster address of a node that has neither peers nor credentials.
	SingleNodeAddress = "127.0.0.1:9190"
)
