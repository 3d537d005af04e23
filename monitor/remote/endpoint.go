// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"sync/atomic"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage/remote"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// endpoint is one remote_write section of the configuration file.
type endpoint struct {
	key        string // Identifies the endpoint's position in the Raft log. Survives most edits.
	id         string // Identifies the endpoint across nodes. See endpointIDs.
	name       string // Used in metrics and logs, as in Prometheus.
	hash       string // Hash of the section. A change requires a new queue.
	relabeling string // Hash of write_relabel_configs.
	config     *config.RemoteWriteConfig
	external   labels.Labels
	loadedAt   time.Time                     // When this process first loaded a section with this key.
	client     atomic.Pointer[remote.Client] // A reload may replace it to change secrets.
}

// newEndpoints validates the remote_write sections and creates a client for each.
func newEndpoints(c *config.Config) ([]*endpoint, error) {
	if n := len(c.RemoteWriteConfigs); n > entry.MaxRemotes {
		return nil, fmt.Errorf("too many remote_write sections: %d, the limit is %d", n, entry.MaxRemotes)
	}
	out := []*endpoint{}
	hashes, sameURL := map[string]bool{}, map[string]int{}
	ids := endpointIDs(c.RemoteWriteConfigs)
	for i, rw := range c.RemoteWriteConfigs {
		hash, err := sectionHash("write", rw, rw.URL, hashes)
		if err != nil {
			return nil, err
		}
		section := *rw
		moveCredentials(&section.URL, &section.HTTPClientConfig)
		r := &endpoint{id: ids[i], hash: hash, config: &section, external: c.GlobalConfig.ExternalLabels}
		r.relabeling = rollout.HashRelabeling(rw.WriteRelabelConfigs)
		r.name, r.key = rw.Name, "name:"+rw.Name
		if rw.Name == "" {
			url := rw.URL.Redacted()
			r.name, r.key = r.hash[:6], fmt.Sprintf("url:%s#%d", url, sameURL[url])
			sameURL[url]++
		}
		if len(r.key) > entry.MaxRemoteName {
			r.key = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(r.key)))
		}
		client, err := newWriteClient(r.name, &remote.ClientConfig{
			URL: section.URL, WriteProtoMsg: section.ProtobufMessage, Timeout: section.RemoteTimeout,
			HTTPClientConfig: section.HTTPClientConfig, Headers: section.Headers,
			SigV4Config: section.SigV4Config, AzureADConfig: section.AzureADConfig, GoogleIAMConfig: section.GoogleIAMConfig,
			RetryOnRateLimit: section.QueueConfig.RetryOnRateLimit, RoundRobinDNS: section.RoundRobinDNS,
		})
		if err != nil {
			return nil, fmt.Errorf("remote_write %s: %w", rw.URL.Redacted(), err)
		}
		r.client.Store(client)
		out = append(out, r)
	}
	return out, nil
}

// endpointIDs returns the IDs by which nodes match their remote_write sections. An ID covers the
// protocol version and either the name or the URL without the parts that may hold a secret. If
// several unnamed sections share that URL, they usually differ in their tenant, so their IDs cover
// all settings that may select one.
func endpointIDs(sections []*config.RemoteWriteConfig) []string {
	ids, sharing := make([]string, len(sections)), map[string]int{}
	for i, rw := range sections {
		ids[i] = "name:" + rw.Name
		if rw.Name == "" {
			ids[i] = "url:" + rw.URL.Scheme + "://" + rw.URL.Host + rw.URL.Path
		}
		sharing[ids[i]]++
	}
	seen := map[string]int{}
	for i, rw := range sections {
		id := ids[i]
		if sharing[id] > 1 {
			// Secrets are masked. The error is nil, because newEndpoints rejects the section otherwise.
			settings, _ := yaml.Marshal([]any{rw.URL, rw.Headers, rw.HTTPClientConfig, rw.WriteRelabelConfigs})
			id += string(settings)
		}
		ids[i] = shortHash(fmt.Sprintf("%s %s %d", id, rw.ProtobufMessage, seen[id]))
		seen[id]++
	}
	return ids
}

func shortHash(s string) string {
	sum := sha256.Sum256([]byte(s))
	return hex.EncodeToString(sum[:8])
}

// sameQueue reports whether the queue of r can be reused for other.
func (r *endpoint) sameQueue(other *endpoint) bool {
	return r.id == other.id && r.hash == other.hash && labels.Equal(r.external, other.external)
}

// maxBatchDeadline limits how long a sample waits for its batch to fill. It should be shorter than
// a scrape interval, because all samples in flight are sent again after a failover, and an endpoint
// may reject those that are no longer the newest of their series.
const maxBatchDeadline = time.Second

func (r *endpoint) batchDeadline() time.Duration {
	return min(time.Duration(r.config.QueueConfig.BatchSendDeadline), maxBatchDeadline)
}

// sentEarlyBy returns how much longer Prometheus would have waited before sending req, up to a minute.
func (r *endpoint) sentEarlyBy(req []byte) time.Duration {
	samples, exemplars := r.contentOf(req)
	if samples+exemplars >= r.config.QueueConfig.MaxSamplesPerSend {
		return 0
	}
	return min(time.Duration(r.config.QueueConfig.BatchSendDeadline), time.Minute) - r.batchDeadline()
}

// contentOf returns the numbers of samples, including histograms, and of exemplars in a queue's request.
func (r *endpoint) contentOf(req []byte) (samples, exemplars int) {
	if r.config.ProtobufMessage == remoteapi.WriteV1MessageType {
		decoded, _ := remote.DecodeWriteRequest(bytes.NewReader(req)) // The queue has encoded it.
		for _, s := range decoded.GetTimeseries() {
			samples += len(s.Samples) + len(s.Histograms)
			exemplars += len(s.Exemplars)
		}
		return samples, exemplars
	}
	decoded, _ := remote.DecodeWriteV2Request(bytes.NewReader(req))
	for _, s := range decoded.GetTimeseries() {
		samples += len(s.Samples) + len(s.Histograms)
		exemplars += len(s.Exemplars)
	}
	return samples, exemplars
}
