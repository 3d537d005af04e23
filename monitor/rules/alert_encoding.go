// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
)

// savedAlert is the stored JSON form of an alert. Value is a model.SampleValue because JSON numbers
// cannot be infinite.
type savedAlert struct {
	Labels          labels.Labels     `json:"labels"`
	Annotations     labels.Labels     `json:"annotations"`
	Value           model.SampleValue `json:"value"`
	State           rules.AlertState  `json:"state"`
	ActiveAt        time.Time         `json:"activeAt"`
	FiredAt         time.Time         `json:"firedAt"`
	ResolvedAt      time.Time         `json:"resolvedAt"`
	KeepFiringSince time.Time         `json:"keepFiringSince"`
	// Bytes holds the label names and values, alternating, if they are not valid UTF-8, which JSON
	// would alter. That happens when a template cuts a string in the middle of a character.
	Bytes [][]byte `json:"bytes,omitempty"`
}

// rawLabels returns the value for savedAlert.Bytes, which is nil if ls is valid UTF-8.
func rawLabels(ls labels.Labels) (out [][]byte) {
	valid := true
	ls.Range(func(l labels.Label) {
		valid = valid && utf8.ValidString(l.Name) && utf8.ValidString(l.Value)
		out = append(out, []byte(l.Name), []byte(l.Value))
	})
	if valid {
		return nil
	}
	return out
}

// labels returns the alert's original labels.
func (a *savedAlert) labels() labels.Labels {
	if len(a.Bytes) == 0 || len(a.Bytes)%2 != 0 {
		return a.Labels
	}
	var texts []string
	for _, b := range a.Bytes {
		texts = append(texts, string(b))
	}
	return labels.FromStrings(texts...)
}

// encodeAlerts encodes the alerts of a rule, including resolved alerts that are still being sent to
// Alertmanagers. It returns nil if there are none.
//
// The encoding starts with a hash of the alerts' labels, states and times. If old has the same
// hash, encodeAlerts returns old, which avoids a write. The hash excludes values and annotations,
// because they change often and the next evaluation recomputes them.
func encodeAlerts(forEach func(func(*rules.Alert)), old []byte) []byte {
	var alerts []savedAlert
	sum := uint64(0) // A sum, because the alerts come in random order.
	forEach(func(a *rules.Alert) {
		alerts = append(alerts, savedAlert{
			Labels: a.Labels, Annotations: a.Annotations, Value: model.SampleValue(a.Value), State: a.State,
			ActiveAt: a.ActiveAt, FiredAt: a.FiredAt, ResolvedAt: a.ResolvedAt, KeepFiringSince: a.KeepFiringSince,
			Bytes: rawLabels(a.Labels),
		})
		b := binary.LittleEndian.AppendUint64([]byte{byte(a.State)}, a.Labels.Hash())
		for _, at := range []time.Time{a.ActiveAt, a.FiredAt, a.ResolvedAt, a.KeepFiringSince} {
			b = binary.LittleEndian.AppendUint64(b, uint64(at.UnixNano()))
		}
		sum += xxhash.Sum64(b)
	})
	if len(alerts) == 0 {
		return nil
	}
	out := binary.LittleEndian.AppendUint64(nil, sum)
	if len(old) >= len(out) && string(old[:len(out)]) == string(out) {
		return old
	}
	b, _ := json.Marshal(alerts) // Cannot fail for strings and times.
	return append(out, snappy.Encode(nil, b)...)
}

// decodeAlerts is the inverse of encodeAlerts.
func decodeAlerts(b []byte) ([]*rules.Alert, error) {
	if len(b) < 8 {
		return nil, fmt.Errorf("value is too short: %d bytes", len(b))
	}
	b, err := snappy.Decode(nil, b[8:])
	if err != nil {
		return nil, err
	}
	var saved []savedAlert
	if err := json.Unmarshal(b, &saved); err != nil {
		return nil, err
	}
	out := make([]*rules.Alert, len(saved))
	for i, a := range saved {
		out[i] = &rules.Alert{
			Labels: a.labels(), Annotations: a.Annotations, Value: float64(a.Value), State: a.State,
			ActiveAt: a.ActiveAt, FiredAt: a.FiredAt, ResolvedAt: a.ResolvedAt, KeepFiringSince: a.KeepFiringSince,
		}
	}
	return out, nil
}
