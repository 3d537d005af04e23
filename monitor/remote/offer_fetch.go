// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/storage"
)

// peerTimeout limits a request to a node with offers.
const peerTimeout = 20 * time.Second

// nodeError is a failure to get the offers of a node.
type nodeError struct {
	node string
	err  error
}

func (e nodeError) Error() string {
	return fmt.Sprintf("read merged samples from node %s: %v", e.node, e.err)
}

func (e nodeError) Unwrap() error { return e.err }

// askNode sends a request to a node, and returns the body of the response.
func (s *Shipper) askNode(ctx context.Context, node, method, path string, query url.Values, body io.Reader) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	resp, err := s.opts.Cluster.RPC.AskPeer(ctx, node, method, path+"?"+query.Encode(), nil, body)
	if err != nil {
		return nil, nodeError{node, err}
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxMessageBytes))
	switch {
	case err != nil:
		return nil, nodeError{node, err}
	case resp.StatusCode != http.StatusOK:
		return nil, nodeError{node, fmt.Errorf("status %s: %s", resp.Status, content)}
	}
	return content, nil
}

// remoteOffer is the offer of some node to one endpoint.
type remoteOffer struct {
	protocol.Offer
	node, endpoint string
}

func (o *remoteOffer) query() url.Values {
	return url.Values{"offer": {o.Name}, "endpoint": {o.endpoint}}
}

// fetchOffers returns the offers of a node that the endpoint with the given ID still needs.
func (s *Shipper) fetchOffers(ctx context.Context, node, id string) ([]*remoteOffer, error) {
	body, err := s.askNode(ctx, node, http.MethodGet, protocol.OffersPath, url.Values{"endpoint": {id}}, nil)
	if err != nil {
		return nil, err
	}
	var infos []protocol.Offer
	if err := json.Unmarshal(body, &infos); err != nil {
		return nil, nodeError{node, err}
	}
	offers := make([]*remoteOffer, len(infos))
	for n, info := range infos {
		offers[n] = &remoteOffer{info, node, id}
	}
	return offers, nil
}

// fetchPage returns a closed range of the pageSeries series of o that follow the first skip ones.
func (s *Shipper) fetchPage(ctx context.Context, o *remoteOffer, mint, maxt int64, skip uint64) (promstorage.SeriesSet, error) {
	query := o.query()
	query.Set("mint", strconv.FormatInt(mint, 10))
	query.Set("maxt", strconv.FormatInt(maxt, 10))
	query.Set("skip", strconv.FormatUint(skip, 10))
	body, err := s.askNode(ctx, o.node, http.MethodGet, protocol.OfferSamplesPath, query, nil)
	frames := remote.NewChunkedReader(bytes.NewReader(body), maxMessageBytes, nil)
	return remote.NewChunkedSeriesSet(frames, http.NoBody, mint, maxt, func(error) {}), err
}

// offerCursor reads one time range of an offer, in the order of the series.
type offerCursor struct {
	shipper *Shipper
	offer   *remoteOffer
	reader  rangeReader

	page    promstorage.SeriesSet
	fetched uint64        // Series, including those without samples in the range.
	labels  labels.Labels // Of the current series. Empty at the end.
	read    int64         // Samples.
}

// next advances to the next series.
func (c *offerCursor) next(ctx context.Context) (err error) {
	c.labels = labels.EmptyLabels()
	for c.page == nil || !c.page.Next() {
		if c.page != nil && c.page.Err() != nil {
			return nodeError{c.offer.node, c.page.Err()}
		}
		if c.fetched >= c.offer.Series {
			return nil
		}
		c.page, err = c.shipper.fetchPage(ctx, c.offer, c.reader.mint, c.reader.maxt, c.fetched)
		if err != nil {
			return err
		}
		c.fetched += pageSeries
	}
	c.labels = c.page.At().Labels()
	return nil
}

// take appends the samples of the current series, and advances to the next one.
func (c *offerCursor) take(ctx context.Context, samples []storage.Sample) ([]storage.Sample, error) {
	if c.reader.hasNewDeletes() { // A range takes as long as the endpoint is down.
		if err := c.reader.loadDeletes(); err != nil {
			return nil, nodeError{c.offer.node, err}
		}
	}
	samples, read, err := c.reader.appendSamples(samples, c.page.At())
	if err != nil {
		return nil, nodeError{c.offer.node, err}
	}
	c.read += read
	return samples, c.next(ctx)
}

// reportProgress records the progress of o on its node, where the next leader finds it.
func (s *Shipper) reportProgress(ctx context.Context, o *remoteOffer) error {
	content, err := json.Marshal(o.OfferProgress)
	if err != nil {
		return err
	}
	_, err = s.askNode(ctx, o.node, http.MethodPost, protocol.OfferProgressPath, o.query(), bytes.NewReader(content))
	return err
}
