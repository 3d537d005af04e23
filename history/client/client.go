// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package client calls the HTTP API of a server, for commands that run elsewhere.
package client

import (
	"archive/tar"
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

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

// maxAnswer bounds what is read of an answer in JSON.
const maxAnswer = 256 << 20

// PostForm sends a form and returns the data of the answer.
func PostForm[T any](ctx context.Context, base *url.URL, path string, form url.Values) (*T, error) {
	return data[T](Do(ctx, base, http.MethodPost, path, map[string]string{"Content-Type": "application/x-www-form-urlencoded"}, strings.NewReader(form.Encode())))
}

// Get returns the data of the answer to a request with parameters.
func Get[T any](ctx context.Context, base *url.URL, path string, params url.Values) (*T, error) {
	return data[T](Do(ctx, withQuery(base, params), http.MethodGet, path, nil, nil))
}

func withQuery(base *url.URL, params url.Values) *url.URL {
	at := *base
	at.RawQuery = params.Encode()
	return &at
}

// Do sends a request to the server at base.
func Do(ctx context.Context, base *url.URL, method, path string, header map[string]string, body io.Reader) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, base.JoinPath(path).String(), body)
	if err != nil {
		return nil, err
	}
	for name, value := range header {
		req.Header.Set(name, value)
	}
	return http.DefaultClient.Do(req)
}

// data is that of an answer of Do. An answer that is no success is an error, with what the server says.
func data[T any](resp *http.Response, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return nil, err
	}
	var answer struct {
		Error string `json:"error"`
		Data  *T     `json:"data"`
	}
	from := resp.Request.URL.Redacted()
	if err := json.Unmarshal(text, &answer); err != nil {
		return nil, fmt.Errorf("%s answers %s: %q", from, resp.Status, text[:min(len(text), 200)])
	}
	if answer.Error != "" || answer.Data == nil {
		return nil, fmt.Errorf("%s answers %s: %s", from, resp.Status, answer.Error)
	}
	return answer.Data, nil
}

// Progress is told how many bytes more are done. It is also a writer that counts what is written.
type Progress func(bytes int64)

func (p Progress) Write(b []byte) (int, error) {
	p(int64(len(b)))
	return len(b), nil
}

// SendBlocks imports the blocks in these directories. sent is told what of their files has gone over the wire.
func SendBlocks(ctx context.Context, base *url.URL, dirs []string, sent Progress) (*imports.Report, error) {
	out, in := io.Pipe()
	packed := make(chan struct{})
	go func() {
		defer close(packed)
		_ = in.CloseWithError(pack(in, dirs, sent)) // never fails
	}()
	defer func() {
		_ = out.Close() // ends the packing, if the server has not read all
		<-packed
	}()
	return data[imports.Report](Do(ctx, base, http.MethodPost, "api/v1/admin/tsdb/import", map[string]string{"Content-Type": "application/x-tar"}, out))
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

// History is what a server tells of its samples.
type History struct {
	ClusterID string            `json:"cluster_id"`
	Index     uint64            `json:"index"` // log index of the state that this was read from
	Labels    map[string]string `json:"external_labels"`
	// Terms identify the log that Index refers to. A disk rollback or clone reuses indexes.
	Terms snapshot.Terms `json:"terms,omitempty"`
	// Partitions are the spans of two hours that may have samples, in order.
	Partitions []Partition `json:"partitions"`
	// LongTerm is nil if the cluster has never used a bucket, or runs an older release.
	LongTerm *LongTerm `json:"long_term,omitempty"`
	// ReplicaLabels are the configured labels that distinguish the servers of an HA pair.
	ReplicaLabels []string `json:"replica_labels,omitempty"`
}

// Partition is one span, in milliseconds; End does not belong to it.
type Partition struct {
	Start int64 `json:"start"`
	End   int64 `json:"end"`
	// Changed: its samples may be others than at the index that was asked about.
	Changed bool `json:"changed"`
}

// Fetch makes the new directory dir a block of the samples of a partition, as they are at log index or later. There is none if
// there are no samples.
func Fetch(ctx context.Context, base *url.URL, p Partition, index uint64, dir string) (some bool, err error) {
	params := url.Values{"start": {Seconds(p.Start)}, "end": {Seconds(p.End)}}
	resp, err := Do(ctx, withQuery(base, params), http.MethodGet, "api/v1/admin/tsdb/export", map[string]string{"X-Deucalion-Min-Index": strconv.FormatUint(index, 10)}, nil)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusNoContent:
		return false, nil
	case http.StatusOK:
		return true, unpack(resp.Body, dir)
	}
	_, err = data[struct{}](resp, nil)
	return false, err
}

// Seconds writes a time in milliseconds as the API takes it.
func Seconds(ms int64) string { return strconv.FormatFloat(float64(ms)/1000, 'f', 3, 64) }

// unpack makes dir the block in a tar that a server has made.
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
			return fmt.Errorf("%q is no file of a block", h.Name)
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

// Pack writes the block in dir as Fetch reads it.
func Pack(w io.Writer, dir string) error {
	t := tar.NewWriter(w)
	return errors.Join(t.AddFS(os.DirFS(dir)), t.Close())
}
