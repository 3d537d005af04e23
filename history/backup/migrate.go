// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// All releases have written manifests of version 1, and have only added fields. Most absent fields
// need no conversion, because their zero values also occur today: no Terms, no facts about a block,
// no Holds. The first manifests have no checksum, and are read without one.

// unknownFields names the fields of an old manifest whose zero values would be misread.
type unknownFields struct {
	// catalog reports that the cluster may have had a bucket, although LongTerm is nil.
	catalog bool
	// sizeLimit reports that it may have had a size limit, although Retention.SizeBytes is 0.
	sizeLimit bool
}

// migrate completes a manifest that has just been decoded, so that Retention and its UndoWindow are
// never nil.
func (b *Backup) migrate() {
	if b.Retention == nil {
		b.unknown.catalog = b.LongTerm == nil
		b.Retention = &client.Retention{Bucket: b.LongTerm != nil}
	}
	if b.Retention.UndoWindow == nil {
		b.unknown.sizeLimit = true
		b.Retention.UndoWindow = new(expiry.DefaultUndoWindow)
	}
}
