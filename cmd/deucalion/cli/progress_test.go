// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/progress"
)

func TestProgressHasFewLinesAndNoneAtAPrompt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		var c console
		require.NoError(t, c.run(t.Context(), &stderr, "restoring", func(ctx context.Context) error {
			time.Sleep(6100 * time.Millisecond)
			fmt.Fprint(c.share(&stderr), "Continue? ")
			time.Sleep(time.Hour)
			fmt.Fprintln(c.share(&stderr), "yes")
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
Copying: 5 of 100 blocks, about 1m52s left
Copying: 10 of 100 blocks, about 1m38s left
Copying: 40 of 100 blocks, about 1m1s left
Copying: 70 of 100 blocks, about 30s left
`, stderr.String())
	})
}
