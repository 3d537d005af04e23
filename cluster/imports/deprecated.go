// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
)

// KeepOld is the former name of [Importer.SetBackfillUploader].
//
// Deprecated: Use SetBackfillUploader.
func (m *Importer) KeepOld(put func(ctx context.Context, dir string, before int64) error) {
	m.SetBackfillUploader(put)
}

// ErrRefused is the former name of [ErrRejected].
//
// Deprecated: Use ErrRejected.
var ErrRefused = ErrRejected
