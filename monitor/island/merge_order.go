// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
)

// successfulSamples requests a merge without the failed scrapes.
const successfulSamples = "successful"

// nextWindow returns the start of the newest window that a former island has not merged. The progress
// is in the island's status, so it survives an election.
func nextWindow(s protocol.IslandStatus, now time.Time) int64 {
	switch {
	case !s.MergedFrom.IsZero():
		return localdb.WindowOf(s.MergedFrom.UnixMilli() - 1)
	case s.Newest.IsZero(): // Its samples may be on a disk that it has not opened yet.
		return localdb.WindowOf(now.UnixMilli())
	}
	return localdb.WindowOf(min(s.Newest.UnixMilli(), now.UnixMilli()))
}

// requestMerges has the former islands merge the newest window that is left. It returns errNotYet if
// there may be more to do.
func (i *Island) requestMerges(ctx context.Context, term uint64, r outageRecord, members []cluster.Member) error {
	byWindow, now := map[int64][]peer{}, time.Now()
	failedScrapes := false
	for _, p := range peersWhere(members, func(s protocol.IslandStatus) bool { return s.Store && s.HasRejoined() }) {
		byWindow[nextWindow(p.IslandStatus, now)] = append(byWindow[nextWindow(p.IslandStatus, now)], p)
		failedScrapes = failedScrapes || p.FailedScrapes > 0
	}
	// Shortly after an outage, another island may yet bring a success for each failed scrape.
	leaving := len(peersWhere(members, protocol.IslandStatus.IsIsland)) > 0
	missing := len(peersWhere(members, protocol.IslandStatus.HasRejoined)) < len(i.opts.Cluster.Roster.Servers())
	if r.latest().recent() && (leaving || missing && failedScrapes) {
		return errNotYet
	}
	var errs []error
	// An island that keeps failing must not hold up the older windows of the others.
	for _, from := range slices.Backward(slices.Sorted(maps.Keys(byWindow))) {
		merged, err := i.requestWindow(ctx, term, from, byWindow[from], r.latest().recent())
		errs = append(errs, err)
		if merged {
			i.reportFailure(ctx, "Cannot merge the samples of a former island, will retry", errors.Join(errs...))
			return errNotYet
		}
	}
	return errors.Join(errs...)
}

// requestWindow has the islands merge one window, and reports whether any of them has finished it.
// They take turns, so that each can skip the samples of the previous ones. The first write wins, so
// the successful scrapes of all islands go before any failed scrape.
func (i *Island) requestWindow(ctx context.Context, term uint64, from int64, islands []peer, mayWait bool) (merged bool, err error) {
	uri := fmt.Sprintf("%s?term=%d&from=%d", protocol.IslandPath, term, from)
	ask := func(p peer, uri string) bool {
		failure := i.request(ctx, p.id, http.MethodPost, uri, nil, func(http.Header, io.Reader) error { return nil })
		if failure != nil {
			err = errors.Join(err, fmt.Errorf("node %s: %w", p.id, failure))
		}
		return failure == nil
	}
	for _, p := range islands[:len(islands)-1] { // The last island can add both kinds at once.
		ask(p, uri+"&samples="+successfulSamples)
	}
	for _, p := range slices.Backward(islands) {
		if err != nil && mayWait { // The retry may still import successful scrapes.
			break
		}
		merged = ask(p, uri) || merged
	}
	return merged, err
}

// serveMerge serves a request of requestWindow.
func (i *Island) serveMerge(r *http.Request) error {
	term, termErr := strconv.ParseUint(r.FormValue("term"), 10, 64)
	from, fromErr := strconv.ParseInt(r.FormValue("from"), 10, 64)
	if err := errors.Join(termErr, fromErr); err != nil {
		return err
	}
	req := mergeRequest{term: term, from: from, skipFailed: r.FormValue("samples") == successfulSamples}
	return i.mergeSamples(r.Context(), req)
}
