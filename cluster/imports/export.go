// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"errors"
	"os"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Export writes the samples that source has in the time range of meta as a block into a temporary
// directory, which the caller must remove. A restore compares that block with what it imports.
func (m *Importer) Export(ctx context.Context, source storage.Queryable, meta tsdb.BlockMeta) (dir string, _ tsdb.BlockMeta, err error) {
	if dir, err = os.MkdirTemp(m.dir, "export-*"+uploadSuffix); err != nil {
		return "", meta, err
	}
	q, err := source.Querier(meta.MinTime, meta.MaxTime-1)
	if err != nil {
		return dir, meta, err
	}
	meta, err = blocks.Write(ctx, dir, meta, func() storage.SeriesSet { return q.Select(ctx, true, nil, everySeries) })
	return dir, meta, errors.Join(err, q.Close())
}
