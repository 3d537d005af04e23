// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"crypto/sha256"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// endpoint is one remote_write section of the configuration file.
type endpoint struct {
	key      string // Identifies the endpoint's position in the Raft log. Survives most edits.
	name     string // Used in metrics and logs, as in Prometheus.
	hash     string // Hash of the section. A change requires a new queue.
	config   *config.RemoteWriteConfig
	external labels.Labels
	client   atomic.Pointer[remote.WriteClient]
}

// newEndpoints validates the remote_write sections and creates a client for each.
func newEndpoints(c *config.Config) ([]*endpoint, error) {
	if n := len(c.RemoteWriteConfigs); n > entry.MaxRemotes {
		return nil, fmt.Errorf("too many remote_write sections: %d, the limit is %d", n, entry.MaxRemotes)
	}
	var out []*endpoint
	hashes, sameURL := map[string]bool{}, map[string]int{}
	for _, rw := range c.RemoteWriteConfigs {
		hash, err := sectionHash("write", rw, rw.URL, hashes)
		if err != nil {
			return nil, err
		}
		section := *rw
		moveCredentials(&section.URL, &section.HTTPClientConfig)
		r := &endpoint{hash: hash, config: &section, external: c.GlobalConfig.ExternalLabels}
		r.name, r.key = rw.Name, "name:"+rw.Name
		if rw.Name == "" {
			url := rw.URL.Redacted()
			r.name, r.key = r.hash[:6], fmt.Sprintf("url:%s#%d", url, sameURL[url])
			sameURL[url]++
		}
		if len(r.key) > entry.MaxRemoteName {
			r.key = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(r.key)))
		}
		client, err := remote.NewWriteClient(r.name, &remote.ClientConfig{
			URL: section.URL, WriteProtoMsg: section.ProtobufMessage, Timeout: section.RemoteTimeout,
			HTTPClientConfig: section.HTTPClientConfig, Headers: section.Headers,
			SigV4Config: section.SigV4Config, AzureADConfig: section.AzureADConfig, GoogleIAMConfig: section.GoogleIAMConfig,
			RetryOnRateLimit: section.QueueConfig.RetryOnRateLimit, RoundRobinDNS: section.RoundRobinDNS,
		})
		if err != nil {
			return nil, fmt.Errorf("remote_write %s: %w", rw.URL.Redacted(), err)
		}
		r.client.Store(&client)
		out = append(out, r)
	}
	return out, nil
}

// sameQueue reports whether the queue of r can be reused for other.
func (r *endpoint) sameQueue(other *endpoint) bool {
	return r.hash == other.hash && labels.Equal(r.external, other.external)
}

// maxBatchDeadline limits how long a sample waits for its batch to fill. It should be shorter than
// a scrape interval, because all samples in flight are sent again after a failover, and an endpoint
// may reject those that are no longer the newest of their series.
const maxBatchDeadline = time.Second

func (r *endpoint) batchDeadline() time.Duration {
	return min(time.Duration(r.config.QueueConfig.BatchSendDeadline), maxBatchDeadline)
}
