// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func TestAllTimeFlagsShareOneParser(t *testing.T) {
	eachCommand(commands(), nil, func(path []string, c cli.Command) {
		if c.Define == nil {
			return
		}
		for _, f := range c.Define(io.Discard, io.Discard).App.Model().Flags {
			if slices.Contains([]string{"start", "end", "until"}, f.Name) {
				require.Equal(t, "*ctl.pastTime", fmt.Sprintf("%T", f.Value), "%s --%s", path, f.Name)
			}
		}
	})
}
