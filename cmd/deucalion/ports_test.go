// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// freePort reserves a loopback port until the end of the test.
func freePort(t *testing.T) int {
	t.Helper()
	var ports freeport.Ports
	t.Cleanup(ports.Release)
	port, err := ports.Take()
	require.NoError(t, err)
	return port
}

// downAddress returns a reserved loopback address on which nothing listens.
func downAddress(t *testing.T) string {
	t.Helper()
	return fmt.Sprintf("127.0.0.1:%d", freePort(t))
}
