// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"errors"
	"net/http"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/prometheus/model/histogram"

	"github.com/deucaliondb/deucalion/storage"
)

var errSamplesInRestore = errors.New("this endpoint accepts only exemplars and metadata; send samples to /api/v1/write")

// ServeRestore handles the exemplars and metadata of a backup, which arrive as a version 1 request.
// It ignores the options that restrict remote write, and therefore rejects requests with samples.
func (h *Handler) ServeRestore(w http.ResponseWriter, r *http.Request) {
	h.serve(w, r, remoteapi.WriteV1MessageType, func(d *decoder, body []byte) error {
		d.sink.(batch).IgnoreDenyRules()
		s := &withoutSamples{sink: d.sink}
		d.sink = s
		err := d.v1(body)
		d.sink = s.sink
		if err == nil && s.found {
			return errSamplesInRestore
		}
		return err
	})
}

// withoutSamples is a sink that drops samples, and records whether there were any.
type withoutSamples struct {
	sink
	found bool
}

func (s *withoutSamples) Add(storage.Sample) { s.found = true }

func (s *withoutSamples) Extra(int64, float64) { s.found = true }

func (s *withoutSamples) Start(_, _ int64, _ *histogram.Histogram, _ *histogram.FloatHistogram) {
	s.found = true
}
