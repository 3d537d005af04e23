// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package client is the HTTP client of all commands and of backups. It connects to the nodes
// (connect*.go), sends requests, decodes the responses (response*.go), and transfers blocks.
//
// It belongs to this layer because the description of a cluster's History includes the bucket.
package client

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// minIndexHeader makes the server wait until it has applied the given log index.
const minIndexHeader = "X-Deucalion-Min-Index"

// PostForm posts a form and returns the "data" field of the response.
func PostForm[T any](ctx context.Context, base Endpoint, path string, form url.Values) (*T, error) {
	return dataOf[T](Do(ctx, base, http.MethodPost, path, map[string]string{"Content-Type": "application/x-www-form-urlencoded"}, strings.NewReader(form.Encode())))
}

// Post posts a body and returns the "data" field of the response.
func Post[T any](ctx context.Context, base Endpoint, path, contentType string, body []byte) (*T, error) {
	return dataOf[T](Do(ctx, base, http.MethodPost, path, map[string]string{"Content-Type": contentType}, bytes.NewReader(body)))
}

// PostJSON posts request as JSON, and discards a successful response.
func PostJSON(ctx context.Context, base Endpoint, path string, request any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return Discard(Do(ctx, base, http.MethodPost, path, map[string]string{"Content-Type": "application/json"}, bytes.NewReader(body)))
}

// Get sends a GET request with query parameters and returns the "data" field of the response.
func Get[T any](ctx context.Context, base Endpoint, path string, params url.Values) (*T, error) {
	return dataOf[T](Do(ctx, base.WithQuery(params), http.MethodGet, path, nil, nil))
}

// Do sends a request to the server at base. An admin call may take any time, as long as the server
// makes progress.
func Do(ctx context.Context, base Endpoint, method, path string, header map[string]string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, base.URL.JoinPath(path).String(), body)
	if err != nil {
		return nil, err
	}
	for name, value := range header {
		req.Header.Set(name, value)
	}
	if base.local {
		req.Header.Set("X-Deucalion-Consistency", "local")
	}
	if strings.Contains(path, "/admin/") {
		return progress.DoRequest(base.httpClient(), req)
	}
	return base.httpClient().Do(req)
}

// dataOf returns the "data" field of a response from Do.
func dataOf[T any](resp *http.Response, err error) (*T, error) {
	r, err := ReadResponse[T](resp, err)
	return r.Data, err
}

// Progress is called with the number of bytes transferred since the previous call. It implements
// io.Writer, so that it can count the bytes of a stream.
type Progress func(bytes int64)

func (p Progress) Write(b []byte) (int, error) {
	p(int64(len(b)))
	return len(b), nil
}

// ImportOptions are the parameters of an import. The zero value has the defaults of the server.
type ImportOptions struct {
	Dedup imports.Dedup
	imports.Waivers
	// Batch is set for one batch of a larger import.
	Batch *imports.Batch
}

func (o ImportOptions) params() url.Values {
	params := url.Values{}
	if o.Dedup != "" && o.Dedup != imports.DedupAuto {
		params.Set("dedup", string(o.Dedup))
	}
	for waiver, accepted := range o.ByName() {
		if *accepted {
			params.Set(waiver.Param(), "true")
		}
	}
	if o.Batch != nil {
		params.Set("batch", "true")
		params.Set("second_replica", strconv.FormatBool(o.Batch.SecondReplica))
		if o.Batch.Verified {
			params.Set("verified", "true")
		}
	}
	return params
}

// Import imports the blocks in dirs into the cluster, and reports the uploaded bytes to sent.
func Import(ctx context.Context, base Endpoint, dirs []string, o ImportOptions, sent Progress) (*imports.Report, error) {
	base = base.WithQuery(o.params())
	out, in := io.Pipe()
	packed := make(chan struct{})
	go func() {
		defer close(packed)
		_ = in.CloseWithError(pack(in, dirs, sent)) // always returns nil
	}()
	defer func() {
		_ = out.Close() // stops pack if the server has not read the whole body
		<-packed
	}()
	return dataOf[imports.Report](Do(ctx, base, http.MethodPost, "api/v1/admin/tsdb/import", map[string]string{"Content-Type": "application/x-tar"}, out))
}

func pack(w io.Writer, dirs []string, sent Progress) error {
	t := tar.NewWriter(w)
	for _, dir := range dirs {
		files, err := imports.BlockFiles(dir)
		if err != nil {
			return err
		}
		for _, name := range files {
			if err := packFile(t, filepath.Join(dir, name), path.Join(filepath.Base(dir), name), sent); err != nil {
				return err
			}
		}
	}
	return t.Close()
}

func packFile(t *tar.Writer, file, name string, sent Progress) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		err = t.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: info.Size(), Mode: 0o644})
	}
	if err == nil {
		_, err = io.Copy(io.MultiWriter(t, sent), f)
	}
	return errors.Join(err, f.Close())
}

// History describes the samples that a cluster stores, for planning a backup.
type History struct {
	ClusterID string            `json:"cluster_id"`
	Index     uint64            `json:"index"` // log index of the state that is described
	Labels    map[string]string `json:"external_labels"`
	// Terms identify the log that Index refers to. A disk rollback or clone reuses indexes.
	Terms snapshot.Terms `json:"terms,omitempty"`
	// LastDelete is an upper bound for the log index of the latest delete.
	LastDelete *uint64 `json:"last_delete,omitempty"`
	// Deletes are the deletes after the log index in the request that the nodes still know, if the request
	// has asked for them. They have no Time. AllDeletesKnown reports that there were no others.
	Deletes         []bucket.Mask `json:"deletes,omitempty"`
	AllDeletesKnown bool          `json:"all_deletes_known,omitempty"`
	// Partitions are the two-hour ranges that may contain samples, in time order.
	Partitions []Partition `json:"partitions"`
	// LongTerm is nil if the cluster has never used a bucket.
	LongTerm *LongTerm `json:"long_term,omitempty"`
	// ReplicaLabels are the configured labels that distinguish the servers of an HA pair.
	ReplicaLabels []string `json:"replica_labels,omitempty"`
	// RetentionPolicy has the cutoffs below which exports omit samples.
	RetentionPolicy expiry.Policy `json:"retention_policy,omitempty"`
	// RuleGroups are the groups of the rules API, if the request has asked for them.
	RuleGroups []rulestore.Group `json:"rule_groups,omitempty"`
	// Config is the pushed configuration without its secrets, if there is one and the request has asked.
	Config *config.Stored `json:"config,omitempty"`
	// Retention is how far back the cluster keeps samples.
	Retention *Retention `json:"retention,omitempty"`
	// RetentionChosen is imports.Limits.Chosen.
	RetentionChosen bool `json:"retention_chosen,omitempty"`
	// RetentionPending reports that the default retention applies once a configuration without another
	// one is pushed. See imports.Choice.
	RetentionPending bool `json:"retention_pending,omitempty"`
	// Excluded describes the blocks in long-term storage that the cluster should query, but cannot.
	Excluded []string `json:"excluded,omitempty"`
	// Unlisted reports that the cluster has never listed a bucket.
	Unlisted bool `json:"unlisted,omitempty"`
	// Gaps says, one sentence each, which samples the cluster should have, but a backup cannot get.
	Gaps []string `json:"gaps,omitempty"`
}

// ErrOldRelease means that a node runs a release to which the commands no longer talk.
var ErrOldRelease = errors.New("the cluster runs 0.7.0 or earlier, so use the deucalion command of that release. " +
	"An upgrade needs a full stop: take a backup with that command, install the new version, stop all nodes of the old one, and then start them. " +
	"UPGRADING-OLD-VERSIONS.md in the source tree has the steps")

// ReadHistory returns the description of a cluster, in which LastDelete, Retention and its UndoWindow
// are set. Releases up to 0.7.0 omit some of them, and get ErrOldRelease.
func ReadHistory(ctx context.Context, base Endpoint, params url.Values) (*History, error) {
	h, err := Get[History](ctx, base, "api/v1/admin/tsdb/partitions", params)
	if err != nil {
		return nil, err
	}
	if h.LastDelete == nil || h.Retention == nil || h.Retention.UndoWindow == nil {
		return nil, ErrOldRelease
	}
	return h, nil
}

// Retention describes how far back a cluster keeps imported samples.
type Retention struct {
	// Cutoff is the time before which the nodes have dropped all samples.
	Cutoff int64 `json:"cutoff"`
	// Bucket reports that older samples go to long-term storage, and that exports can include them.
	Bucket bool `json:"bucket"`
	// BucketRetention is the age at which blocks expire there, or 0 if they never do.
	BucketRetention time.Duration `json:"bucket_retention_ns"`
	// Longest is how far back queries reach, or 0 if the cluster has not recorded that yet.
	Longest time.Duration `json:"longest_ns,omitempty"`
	// SizeBytes is the size limit of the nodes, or 0 if there is none.
	SizeBytes int64 `json:"size_bytes,omitempty"`
	// UndoWindow is the length of the undo window.
	UndoWindow *time.Duration `json:"undo_window_ns,omitempty"`
	// UndoUntil is the end of the last undo window that may hide samples, in Unix milliseconds, or 0.
	UndoUntil int64 `json:"undo_until,omitempty"`
}

// Partition is a time range in Unix milliseconds. End is exclusive.
type Partition struct {
	Start int64 `json:"start"`
	End   int64 `json:"end"`
	// Changed reports that the samples may have changed since the log index given in the request.
	Changed bool `json:"changed"`
}

// Fetch downloads the samples of a partition, as of the given log index or later, as a block into
// the new directory dir. If the partition has no samples, it creates no block and returns false.
func Fetch(ctx context.Context, base Endpoint, p Partition, index uint64, dir string) (some bool, err error) {
	return fetch(ctx, base, url.Values{}, p, index, dir)
}

// FetchServed is like Fetch, but includes long-term storage if Retention.Bucket is set.
func FetchServed(ctx context.Context, base Endpoint, p Partition, index uint64, dir string) (some bool, err error) {
	return fetch(ctx, base, url.Values{"long_term": {"true"}}, p, index, dir)
}

func fetch(ctx context.Context, base Endpoint, params url.Values, p Partition, index uint64, dir string) (some bool, err error) {
	params.Set("start", Seconds(p.Start))
	params.Set("end", Seconds(p.End))
	header := map[string]string{minIndexHeader: strconv.FormatUint(index, 10)}
	resp, err := Do(ctx, base.WithQuery(params), http.MethodGet, "api/v1/admin/tsdb/export", header, nil)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusNoContent:
		return false, nil
	case http.StatusOK:
		return true, unpack(progress.Reader(ctx, resp.Body), dir)
	}
	return false, ResponseError(resp)
}

// Seconds formats a Unix time in milliseconds as a timestamp parameter of the HTTP API.
func Seconds(ms int64) string { return strconv.FormatFloat(float64(ms)/1000, 'f', 3, 64) }

// unpack extracts a block from a tar stream into dir.
func unpack(r io.Reader, dir string) error {
	for t := tar.NewReader(r); ; {
		h, err := t.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeDir {
			continue
		}
		if !filepath.IsLocal(h.Name) {
			return fmt.Errorf("archive entry %q is outside the block directory", h.Name)
		}
		name := filepath.Join(dir, filepath.FromSlash(h.Name))
		if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
			return err
		}
		f, err := os.Create(name)
		if err != nil {
			return err
		}
		_, err = io.Copy(f, t)
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
}

// Pack writes the block in dir as the tar stream that Fetch expects.
func Pack(w io.Writer, dir string) error {
	t := tar.NewWriter(w)
	return errors.Join(t.AddFS(os.DirFS(dir)), t.Close())
}

// LongTerm describes how a cluster combines its local samples with long-term storage. A backup
// records it, so that a restore can combine the backup and the bucket in the same way.
type LongTerm struct {
	// Kept is the time from which local storage has all samples of the Mirror blocks.
	Kept int64 `json:"kept"`
	// Blocks are the blocks that the cluster queries, in the encoding of bucket.EncodeBlocks.
	Blocks []byte `json:"blocks,omitempty"`
	// Deletes are the cluster's own. Inherited are those of earlier clusters that it applies.
	Deletes   []bucket.Mask `json:"deletes,omitempty"`
	Inherited []bucket.Mask `json:"inherited,omitempty"`
	// ConfigFile is the absolute path of the node's --objstore.config-file. The content of that file
	// is never recorded, because it holds credentials.
	ConfigFile string `json:"config_file,omitempty"`
}
