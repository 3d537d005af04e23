// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package harness

import (
	"context"
	"log"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
)

// Main builds the server, runs the package's tests and exits. Call it from TestMain.
func Main(m *testing.M) { MainWith(m, framework.Server) }

// MainWith is like Main for another variant of the server. It passes the binary's path to the tests
// in DEUCALION_BIN, unless that already names one. DEUCALION_RACE=1 selects framework.RaceServer.
func MainWith(m *testing.M, server framework.Program) {
	bin, err := serverBinary(server)
	if err != nil {
		log.Fatal(err)
	}
	if err := os.Setenv("DEUCALION_BIN", bin); err != nil {
		log.Fatal(err)
	}
	os.Exit(m.Run())
}

func serverBinary(server framework.Program) (string, error) {
	if bin := os.Getenv("DEUCALION_BIN"); bin != "" {
		return filepath.Abs(bin)
	}
	if os.Getenv("DEUCALION_RACE") == "1" {
		server = framework.RaceServer
	}
	return server.Build(context.Background())
}

// Build returns the path of a program's binary. Outside test/runner, it may compile for minutes.
func Build(t *testing.T, p framework.Program) string {
	t.Helper()
	bin, err := p.Build(t.Context())
	require.NoError(t, err)
	return bin
}

// BuildStock is Build for stock Prometheus. DEUCALION_STOCK_BIN names another binary.
func BuildStock(t *testing.T) string {
	t.Helper()
	if bin := os.Getenv("DEUCALION_STOCK_BIN"); bin != "" {
		return bin
	}
	return Build(t, framework.Stock)
}

// BuildThanos is Build for Thanos. DEUCALION_THANOS names another binary.
func BuildThanos(t *testing.T) string {
	t.Helper()
	if bin := os.Getenv("DEUCALION_THANOS"); bin != "" {
		return bin
	}
	return Build(t, framework.Thanos)
}

// BuildVMAgent is Build for vmagent.
func BuildVMAgent(t *testing.T) string {
	t.Helper()
	return Build(t, framework.VMAgent)
}

// BuildCollector is Build for the OpenTelemetry Collector. DEUCALION_COLLECTOR names another binary.
func BuildCollector(t *testing.T) string {
	t.Helper()
	if bin := os.Getenv("DEUCALION_COLLECTOR"); bin != "" {
		return bin
	}
	return Build(t, framework.Collector)
}
