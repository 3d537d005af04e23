// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/client"
)

// passOnDeletes hands the deletes in the backup to a cluster that replaces the source. That cluster
// serves the source's blocks itself, so leaving deleted samples out of the imports is not enough.
func (r *restorer) passOnDeletes(ctx context.Context) {
	deletes := r.deletesUnknownToTarget()
	if len(deletes) == 0 {
		return
	}
	text, err := json.Marshal(deletes)
	if err == nil {
		form := url.Values{"source": {r.plan.Backup.ClusterID}, "deletes": {string(text)}}
		err = r.node.Do(ctx, func() error {
			_, err := client.PostForm[struct{}](ctx, r.To, "api/v1/admin/bucket/inherit", form)
			return err
		})
	}
	var status *client.StatusError
	switch {
	case errors.As(err, &status) && status.Code == http.StatusNotFound:
		r.Logger.Warn("The target cluster runs an older release, and may serve samples from the bucket that were deleted " +
			"just before the backup; repeat those deletes")
	case err != nil:
		r.unconfirmed = append(r.unconfirmed,
			fmt.Errorf("the target cluster may serve samples from the bucket that were deleted before the backup: %w; restore again", err))
	}
}

func (r *restorer) deletesUnknownToTarget() []catalog.Mask {
	b := r.plan.Backup
	if b == nil || b.LongTerm == nil || !r.hasBucket() {
		return nil
	}
	replacesSource := b.ClusterID != r.target.ClusterID && maps.Equal(b.Labels, r.target.Labels)
	if !replacesSource {
		return nil
	}
	var known []catalog.Mask
	if r.target.LongTerm != nil {
		known = slices.Concat(r.target.LongTerm.Deletes, r.target.LongTerm.Inherited)
	}
	return slices.DeleteFunc(slices.Concat(b.LongTerm.Deletes, b.LongTerm.Inherited), func(m catalog.Mask) bool {
		return slices.ContainsFunc(known, func(x catalog.Mask) bool { return x.Index == m.Index && x.Time == m.Time })
	})
}
