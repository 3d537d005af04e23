// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"strings"

	"github.com/prometheus/prometheus/storage/remote"
)

// Remote write has no error codes, so only the text of a response tells why samples were refused.
// The rules in this file take an unknown text for the worse case: the request was rolled back, and
// its samples are not repeats.

var (
	// namesSeries matches the responses of receivers that store the rest of a request, such as Mimir,
	// Cortex and Deucalion. Thanos does too, and responds with status 409.
	namesSeries = regexp.MustCompile(`series|\{`)
	// outOfOrder and duplicate match what those receivers and Prometheus say about a repeated sample.
	// Prometheus finds an exact repeat different if it is a histogram that its head has padded, or the
	// stale marker of a histogram.
	outOfOrder = regexp.MustCompile(`out.of.order`)
	duplicate  = regexp.MustCompile(`duplicate.(sample|timestamp)|\d duplicate[,;]|conflict$`)
	// tooOld matches the refusal of a sample that is too old for any series, whether or not it is new.
	tooOld    = regexp.MustCompile(`out.of.bounds|too.old`)
	oldSample = regexp.MustCompile(outOfOrder.String() + "|" + tooOld.String())
	// aboutExemplar matches the refusals that concern no sample.
	aboutExemplar = regexp.MustCompile(`^[^{]*(exemplar|must contain at least one sample)`)
)

// mayBeRolledBack reports whether the endpoint may have stored nothing of a 1.0 request, because it
// has refused some of the samples.
func mayBeRolledBack(stats remote.WriteResponseStats, err error) bool {
	return statusOf(err) == http.StatusBadRequest && stats.NoDataWritten() && !namesSeries.MatchString(bodyOf(err))
}

// refusesOnlyRepeats reports whether each reason in err is one that a repeated sample causes.
func refusesOnlyRepeats(err error) bool {
	if !rejectsSamples(statusOf(err)) || errors.Is(err, errCannotResend) {
		return false
	}
	reasons := strings.Split(bodyOf(err), "\n")
	if len(bodyOf(err)) >= maxBodyBytes-1 && len(reasons) > 1 {
		reasons = reasons[:len(reasons)-1] // It is truncated.
	}
	for _, reason := range reasons {
		isRepeat := outOfOrder.MatchString(reason) || duplicate.MatchString(reason) || aboutExemplar.MatchString(reason)
		if !isRepeat || tooOld.MatchString(reason) {
			return false
		}
	}
	return true
}

// maxBodyBytes is how much of a response Prometheus's client puts into an error.
const maxBodyBytes = 1024

// repeatKey marks the context of a request whose samples the endpoint may have received before.
// Prometheus's interface has no parameter for that.
type repeatKey struct{}

func mayRepeat(ctx context.Context) bool { return ctx.Value(repeatKey{}) != nil }
