// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
)

// passOnDeletes hands the deletes in the backup to a cluster that replaces the source. That cluster
// serves the source's blocks itself, so leaving deleted samples out of the imports is not enough.
func (t *restoreTarget) passOnDeletes(ctx context.Context, b *Backup) {
	if err := t.sendDeletes(ctx, b); err != nil {
		t.report.unconfirmed = append(t.report.unconfirmed,
			fmt.Errorf("the target cluster may serve samples from the bucket that were deleted before the backup: %w; restore again", err))
	}
}

func (t *restoreTarget) sendDeletes(ctx context.Context, b *Backup) error {
	for _, some := range SplitBatches(t.unknownDeletes(b), jsonLimit, jsonSize) {
		if err := t.inherit(ctx, b, some); err != nil {
			return err
		}
	}
	return nil
}

// inherit makes the target inherit deletes of the cluster that b is a backup of.
func (t *restoreTarget) inherit(ctx context.Context, b *Backup, deletes []bucket.Mask) error {
	text, err := json.Marshal(deletes)
	if err != nil {
		return err
	}
	form := url.Values{"source": {b.ClusterID}, "deletes": {string(text)}}
	return t.node.Do(ctx, func() error {
		_, err := client.PostForm[struct{}](ctx, t.node.api, "api/v1/admin/bucket/inherit", form)
		return err
	})
}

func (t *restoreTarget) unknownDeletes(b *Backup) []bucket.Mask {
	if b == nil || b.LongTerm == nil || !t.hasBucket() {
		return nil
	}
	replacesSource := b.ClusterID != t.state.ClusterID && maps.Equal(b.Labels, t.state.Labels)
	if !replacesSource {
		return nil
	}
	var known []bucket.Mask
	if t.state.LongTerm != nil {
		known = slices.Concat(t.state.LongTerm.Deletes, t.state.LongTerm.Inherited)
	}
	return slices.DeleteFunc(slices.Concat(b.LongTerm.Deletes, b.LongTerm.Inherited), func(m bucket.Mask) bool {
		return slices.ContainsFunc(known, func(x bucket.Mask) bool { return x.Index == m.Index && x.Time == m.Time })
	})
}
