// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"fmt"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/internal/cpu"
	own "github.com/deucaliondb/deucalion/storage"
)

// recoveringClient turns panics of a remote-read client into errors of that endpoint. Prometheus
// panics on labels larger than 16 MiB and on corrupt chunks.
type recoveringClient struct{ remote.ReadClient }

func (c recoveringClient) Read(ctx context.Context, query *prompb.Query, sorted bool) (set storage.SeriesSet, err error) {
	defer recoverAsError(&err)
	defer cpu.Block(ctx)()
	set, err = c.ReadClient.Read(ctx, query, sorted)
	if err != nil {
		return nil, err
	}
	return &recoveringSeriesSet{SeriesSet: set, ctx: ctx}, nil
}

func recoverAsError(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("cannot decode remote-read response: %v", cause)
	}
}

// recoveringSeriesSet turns panics into errors. It also drops series whose labels are too large,
// with a warning.
type recoveringSeriesSet struct {
	storage.SeriesSet
	ctx     context.Context
	dropped annotations.Annotations
	err     error
}

func (s *recoveringSeriesSet) Next() (more bool) {
	if s.err != nil {
		return false
	}
	defer recoverAsError(&s.err)
	defer cpu.Block(s.ctx)() // A streamed response is still arriving.
	for s.SeriesSet.Next() {
		ls := s.At().Labels()
		if ls.ByteSize() <= own.MaxLabelBytes {
			return true
		}
		name := ls.Get(model.MetricNameLabel)
		s.dropped.Add(fmt.Errorf("remote_read: dropped a series of metric %q because its labels are longer than %d bytes",
			name[:min(len(name), 512)], own.MaxLabelBytes))
	}
	return false
}

func (s *recoveringSeriesSet) Err() error { return cmp.Or(s.err, s.SeriesSet.Err()) }

func (s *recoveringSeriesSet) Warnings() annotations.Annotations {
	all := annotations.New()
	all.Merge(s.dropped)
	return all.Merge(s.SeriesSet.Warnings())
}
