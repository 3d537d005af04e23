// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// addEmptyTombstones lets Prometheus use the backup as its data directory; see
// blocks.EmptyTombstones.
//
// No meta.json or checksum covers the file, because a restore does not need it. Every release
// therefore ignores it, and removes it together with its block.
func (t *backupRun) addEmptyTombstones(ctx context.Context, x Block) error {
	object := path.Join(x.ULID.String(), tombstones.TombstonesFilename)
	stored, err := readObject(ctx, t.objects, object)
	isMissing := err != nil && t.objects.IsObjNotFoundErr(err)
	isCorrupt := err == nil && string(stored) != blocks.EmptyTombstones
	if isMissing || isCorrupt {
		err = t.objects.Upload(ctx, object, strings.NewReader(blocks.EmptyTombstones))
	}
	if err != nil {
		return fmt.Errorf("store %s: %w", object, err)
	}
	return nil
}
