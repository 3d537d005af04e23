// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/metadata"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/samplefile"
)

// ServeText handles samples in the text format or OpenMetrics. Its statuses are those of ServeHTTP.
// An invalid line makes the whole request malformed, so that nothing is committed.
func (h *Handler) ServeText(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(headerNode, h.cfg.NodeID)
	respond := textResponder(false)
	if h.refuseWithoutLeader(w, respond) {
		return
	}
	req := h.requests.Get().(*request)
	defer h.release(r.Context(), req)
	body, format, err := h.readText(req, r)
	if err != nil {
		h.fail(w, r, respond, http.StatusBadRequest, err)
		return
	}
	d := &req.decoder
	batch := h.begin(d)
	defer batch.Release()
	if err := d.text(body, format, time.Now()); err != nil {
		h.fail(w, r, respond, http.StatusBadRequest, fmt.Errorf("nothing was stored: %w", err))
		return
	}
	req.finishDecoding()
	outcome, err := h.commit(w, r, d, batch)
	switch {
	case err != nil:
		h.fail(w, r, respond, http.StatusServiceUnavailable, err)
	case d.rejected.hasSamples():
		text := d.rejected.message(outcome.Floats)
		if outcome.Refused[fsm.TooOld]+outcome.Refused[fsm.OutOfBounds]+outcome.Refused[fsm.OutOfOrder] > 0 {
			text += "\n\"deucalion import FILE\" takes samples of any age"
		}
		respond(w, http.StatusBadRequest, text, outcome)
	default:
		respond(w, http.StatusNoContent, "", outcome)
	}
}

// readText returns the decompressed body of r and its format. The Content-Type can only confirm
// OpenMetrics, because curl declares every body a form.
func (h *Handler) readText(req *request, r *http.Request) ([]byte, samplefile.Format, error) {
	// Ignoring VictoriaMetrics's extra_label or timestamp would store other samples than were meant.
	if r.URL.RawQuery != "" {
		return nil, "", errors.New("this endpoint has no parameters; put labels and timestamps into the body")
	}
	contentType := strings.ToLower(r.Header.Get("Content-Type"))
	if strings.Contains(contentType, "protobuf") {
		return nil, "", fmt.Errorf("%w, or send remote write to /api/v1/write and OTLP to /api/v1/otlp/v1/metrics", samplefile.ErrProtobuf)
	}
	body, err := h.readGzip(req, r)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("nothing was stored: the body is cut off: %w", err)
	}
	if errors.Is(err, ErrTooLarge) {
		err = fmt.Errorf(`%w; "deucalion import FILE" takes files of any size`, err)
	}
	if err != nil {
		return nil, "", err
	}
	if strings.HasPrefix(contentType, "application/openmetrics-text") {
		return body, samplefile.OpenMetrics, nil
	}
	if bytes.HasPrefix(body, []byte(samplefile.GzipMagic)) {
		return nil, "", errors.New("the body is compressed; add the header Content-Encoding: gzip")
	}
	format, err := samplefile.Detect(bytes.NewReader(body))
	if format == samplefile.JSONLines {
		return nil, "", errors.New(`this endpoint takes the text format and OpenMetrics; import JSON lines with "deucalion import FILE"`)
	}
	return body, format, err
}

// text decodes the text format or OpenMetrics. Samples without a timestamp get the time now.
func (d *decoder) text(body []byte, format samplefile.Format, now time.Time) error {
	var current *samplefile.Series
	err := samplefile.Read(bytes.NewReader(body), samplefile.Options{
		Format: format, Now: now.UnixMilli(), Newest: d.rejectAfter, TypeAndUnitLabels: d.typeAndUnit,
		Add: func(s *samplefile.Series, x storage.Sample) error {
			cost := itemCost
			if s != current {
				current, cost = s, 2*itemCost+int(s.Labels.ByteSize())
				d.sink.Series(s.Labels)
			}
			if x.T > d.acceptUpTo {
				d.tooNew(x.T)
			} else {
				d.sink.Add(x)
			}
			return d.charge(cost)
		},
		Exemplar: func(e exemplar.Exemplar) error {
			d.exemplar(e)
			return d.charge(itemCost + int(e.Labels.ByteSize()))
		},
		Metadata: func(family string, m metadata.Metadata) error {
			return d.addMetadata(family, m.Type, m.Help, m.Unit)
		},
	})
	switch {
	case err != nil && len(body) > 0 && !bytes.Contains(body, []byte("\n")):
		return fmt.Errorf("%w; the body has no line break, so if it had several lines, send it with curl --data-binary instead of -d", err)
	case errors.Is(err, samplefile.ErrNoSamples): // A job may have nothing to report yet.
		return nil
	}
	return err
}
