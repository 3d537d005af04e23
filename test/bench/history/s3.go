// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history

import (
	"encoding/xml"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// s3 serves a directory as a read-only S3 server. It delays each response to simulate the latency
// of cloud storage.
type s3 struct {
	dir     string // Contains one subdirectory per bucket.
	latency time.Duration
}

// ServeHTTP implements http.Handler.
func (s s3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	time.Sleep(s.latency)
	name := filepath.Join(s.dir, filepath.FromSlash(r.URL.Path))
	info, err := os.Stat(name)
	switch {
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.WriteHeader(http.StatusForbidden)
	case err != nil:
		w.WriteHeader(http.StatusNotFound)
	case info.IsDir():
		s.list(w, name, r.URL.Query().Get("prefix"), r.URL.Query().Get("delimiter"))
	default:
		w.Header().Set("ETag", `"1"`) // Objects never change.
		w.Header().Set("Content-Type", "application/octet-stream")
		http.ServeFile(w, r, name)
	}
}

// list serves a ListObjects request, without pagination.
func (s3) list(w http.ResponseWriter, bucket, prefix, delimiter string) {
	type object struct {
		Key, LastModified, ETag string
		Size                    int64
	}
	type common struct{ Prefix string }
	out := struct {
		XMLName        xml.Name `xml:"ListBucketResult"`
		Contents       []object
		CommonPrefixes []common
	}{}
	err := filepath.WalkDir(bucket, func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == bucket {
			return err
		}
		key := filepath.ToSlash(strings.TrimPrefix(path, bucket+string(filepath.Separator)))
		if e.IsDir() {
			key += "/"
		}
		switch {
		case e.IsDir() && strings.HasPrefix(prefix, key): // Descend into ancestors of the prefix.
		case !strings.HasPrefix(key, prefix):
			if e.IsDir() {
				return fs.SkipDir
			}
		case e.IsDir() && delimiter != "":
			out.CommonPrefixes = append(out.CommonPrefixes, common{key})
			return fs.SkipDir
		case !e.IsDir():
			info, err := e.Info()
			if err != nil {
				return err
			}
			out.Contents = append(out.Contents, object{key, info.ModTime().UTC().Format(time.RFC3339), `"1"`, info.Size()})
		}
		return nil
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_ = xml.NewEncoder(w).Encode(out)
}
