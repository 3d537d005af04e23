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

// countExpiredByPolicy counts the samples of a prepared block that the retention policy expires.
// They are imported like all others, but queries do not return them.
func (j *preparation) countExpiredByPolicy(ctx context.Context, p storage.Prepared) error {
	// The replicated cutoffs lag behind, especially in a new cluster.
	policy := j.fsm.RetentionState().Hiding().At(time.Now().UnixMilli())
	if policy.HighestCutoff() <= p.MinTime {
		return nil
	}
	n, err := samplecount.Before(ctx, p.Dir(j.path(j.entry.ID)), policy.Cutoff)
	j.report.ExpiredByPolicy += n
	return err
}

func (j *preparation) reportPolicy() {
	r := j.report
	switch {
	case r.ExpiredByPolicy == 0:
	case len(j.fsm.RetentionPolicy()) == 0:
		r.Warnings = append(r.Warnings, fmt.Sprintf(
			"the recently shortened retention time hides %d of the %d samples; to keep them, raise it within the undo window", r.ExpiredByPolicy, r.Samples))
	default:
		r.Warnings = append(r.Warnings, fmt.Sprintf(
			"the retention policy removes %d of the %d samples; to keep them, change the policy and import again", r.ExpiredByPolicy, r.Samples))
	}
}
