// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"errors"
	"fmt"
	"strings"
)

// Waiver names a kind of loss. Its value is the flag with which a user accepts that kind.
type Waiver string

const (
	// WaiverGaps covers samples that are defective or missing in the source, or that contradict
	// stored ones.
	WaiverGaps Waiver = "accept-gaps"
	// WaiverDefaultRetention covers good samples that are older than a retention which nobody has set.
	WaiverDefaultRetention Waiver = "accept-default-retention"
	// WaiverSizeLimit covers good samples, imported or stored, that the size limit drops.
	WaiverSizeLimit Waiver = "accept-size-limit"
)

// Param returns the name of the waiver in the HTTP API.
func (w Waiver) Param() string { return strings.ReplaceAll(string(w), "-", "_") }

// Waivers are the kinds of loss that a user has accepted.
type Waivers struct {
	AcceptGaps             bool
	AcceptDefaultRetention bool
	AcceptSizeLimit        bool
}

// ByName returns the fields of w.
func (w *Waivers) ByName() map[Waiver]*bool {
	return map[Waiver]*bool{
		WaiverGaps:             &w.AcceptGaps,
		WaiverDefaultRetention: &w.AcceptDefaultRetention,
		WaiverSizeLimit:        &w.AcceptSizeLimit,
	}
}

// Judge returns the causes of the accepted losses, and an error that lists all others, so that the
// user learns of every needed waiver in one run. It ignores nil losses.
func (w *Waivers) Judge(losses ...*Loss) (accepted []string, refused error) {
	for _, l := range losses {
		switch {
		case l == nil:
		case *w.ByName()[l.Waiver]:
			accepted = append(accepted, l.Cause.Error())
		default:
			refused = errors.Join(refused, l)
		}
	}
	return accepted, refused
}

// Loss describes samples that an import or a restore drops. As an error, it refuses them.
type Loss struct {
	Waiver Waiver
	Cause  error  // Says which samples are dropped, and why.
	Remedy string // Says how to keep them.
}

func (l *Loss) Error() string {
	return fmt.Sprintf("%v; %s, or drop those samples with --%s (API: %s=true)", l.Cause, l.Remedy, l.Waiver, l.Waiver.Param())
}

func (l *Loss) Unwrap() error { return l.Cause }

// DefaultRetentionLoss returns the loss of the described samples to the default retention.
func DefaultRetentionLoss(samples string) *Loss {
	return &Loss{
		Waiver: WaiverDefaultRetention,
		Cause:  fmt.Errorf("%w, which drops %s", ErrDefaultRetention, samples),
		Remedy: "set --storage.tsdb.retention.time on all nodes" + orInFile,
	}
}

// ErrSizeLimit is the cause of every loss with WaiverSizeLimit. Commands recognize it by its text.
var ErrSizeLimit = errors.New("the size limit drops")

// SizeLimitLoss returns the loss of the described samples to the size limit.
func SizeLimitLoss(samples string) *Loss {
	return &Loss{
		Waiver: WaiverSizeLimit,
		Cause:  fmt.Errorf("%w %s", ErrSizeLimit, samples),
		Remedy: "raise --storage.tsdb.retention.size",
	}
}
