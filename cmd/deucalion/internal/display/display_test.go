// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package display

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/util/progress"
)

func TestLogGetsFewLinesAndNoneAtAPrompt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		d := New(&stderr)
		require.NoError(t, d.Run(t.Context(), "restoring", func(ctx context.Context) error {
			time.Sleep(6100 * time.Millisecond)
			fmt.Fprint(d.Share(&stderr), "Continue? ")
			time.Sleep(time.Hour)
			fmt.Fprintln(d.Share(&stderr), "yes")
			step := progress.Begin(ctx, "Copying", 100, "blocks")
			defer step.End()
			for range 100 {
				time.Sleep(time.Second)
				step.Add(1)
			}
			return nil
		}))
		require.Equal(t, `Still restoring after 5s
Continue? yes
Copying: 10 of 100 blocks, about 1m31s left
Copying: 30 of 100 blocks, about 1m10s left
Copying: 70 of 100 blocks, about 30s left
`, stderr.String())
	})
}

func TestTerminalLineIsErasedBeforeOtherOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var screen strings.Builder
		d := &Display{stderr: &screen, terminal: true}
		require.NoError(t, d.Run(t.Context(), "waiting", func(context.Context) error {
			time.Sleep(1100 * time.Millisecond)
			fmt.Fprintln(d.Share(&screen), "result")
			time.Sleep(1200 * time.Millisecond)
			return nil
		}))
		require.Equal(t, "|Still waiting after 1s|result\n|Still waiting after 2s|", strings.ReplaceAll(screen.String(), eraseLine, "|"))
	})
}
