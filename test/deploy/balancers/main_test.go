// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package balancers_test

import (
	"testing"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }
