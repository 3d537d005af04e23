// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/internal/query/samplecount"
	"github.com/deucaliondb/deucalion/storage"
)

// reportPolicy adds a warning if the retention policy expires samples of a prepared block. They are
// imported like all others, but queries do not return them.
func (j *preparation) reportPolicy(ctx context.Context, name string, p storage.Prepared) error {
	// The replicated cutoffs follow the newest sample, which this block may be the first to provide.
	policy := j.fsm.RetentionPolicy().At(min(time.Now().UnixMilli(), max(j.fsm.MaxTime(), p.MaxTime-1)))
	if policy.HighestCutoff() <= p.MinTime {
		return nil
	}
	n, err := samplecount.Before(ctx, p.Dir(j.path(j.entry.ID)), policy.Cutoff)
	if n > 0 {
		j.report.ExpiredByPolicy += n
		j.report.Warnings = append(j.report.Warnings, fmt.Sprintf(
			"block %s: the retention policy removes %d of its %d samples; to keep them, change the policy and import again", name, n, p.Samples))
	}
	return err
}
