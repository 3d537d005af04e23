// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"mime"
	"mime/multipart"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// fakeGCS serves the bucket "metrics" with the parts of the JSON and XML APIs that the SDK uses,
// and issues access tokens.
type fakeGCS struct {
	mu         sync.Mutex
	objects    map[string]gcsObject
	partial    map[string][]byte // Resumable uploads by name.
	generation int
	failures   []int // Status codes for the next requests.
}

type gcsObject struct {
	data       []byte
	generation int
}

func (f *fakeGCS) failWith(codes ...int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failures = codes
}

func gcsError(w http.ResponseWriter, code int) {
	w.WriteHeader(code)
	fmt.Fprintf(w, `{"error":{"code":%d,"message":%q}}`, code, http.StatusText(code))
}

func (f *fakeGCS) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	const objects = "/storage/v1/b/metrics/o"
	name, isJSON := strings.CutPrefix(r.URL.Path, objects+"/")
	if !isJSON {
		name = strings.TrimPrefix(name, "/metrics/")
	}
	o, exists := f.objects[name]
	switch {
	case r.URL.Path == "/token":
		fmt.Fprint(w, `{"access_token":"local","token_type":"Bearer","expires_in":3600}`)
	case r.Header.Get("Authorization") != "Bearer local":
		gcsError(w, http.StatusUnauthorized)
	case len(f.failures) > 0:
		gcsError(w, f.failures[0])
		f.failures = f.failures[1:]
	case r.URL.Path == objects:
		f.list(w, r)
	case r.URL.Path == "/upload"+objects:
		f.upload(w, r, body)
	case !exists:
		gcsError(w, http.StatusNotFound)
	case r.Method == http.MethodDelete:
		delete(f.objects, name)
		w.WriteHeader(http.StatusNoContent)
	case isJSON:
		_ = json.NewEncoder(w).Encode(f.describe(name))
	default:
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(o.data))
	}
}

func (f *fakeGCS) describe(name string) map[string]string {
	o := f.objects[name]
	return map[string]string{
		"name": name, "size": strconv.Itoa(len(o.data)), "generation": strconv.Itoa(o.generation), "updated": "2026-01-02T03:04:05Z",
	}
}

// list returns two entries per page.
func (f *fakeGCS) list(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	var names []string
	for _, name := range slices.Sorted(maps.Keys(f.objects)) {
		rest, ok := strings.CutPrefix(name, q.Get("prefix"))
		if dir, _, nested := strings.Cut(rest, "/"); nested && q.Get("delimiter") != "" {
			name = q.Get("prefix") + dir + "/"
		}
		if ok && name > q.Get("pageToken") && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	var page struct {
		Items    []map[string]string `json:"items"`
		Prefixes []string            `json:"prefixes"`
		Next     string              `json:"nextPageToken"`
	}
	if len(names) > 2 {
		names, page.Next = names[:2], names[1]
	}
	for _, name := range names {
		if _, ok := f.objects[name]; ok {
			page.Items = append(page.Items, f.describe(name))
		} else {
			page.Prefixes = append(page.Prefixes, name)
		}
	}
	_ = json.NewEncoder(w).Encode(page)
}

func (f *fakeGCS) upload(w http.ResponseWriter, r *http.Request, body []byte) {
	q := r.URL.Query()
	name := q.Get("name")
	current := strconv.Itoa(f.objects[name].generation)
	switch {
	case q.Has("ifGenerationMatch") && q.Get("ifGenerationMatch") != current, q.Get("ifGenerationNotMatch") == current:
		gcsError(w, http.StatusPreconditionFailed)
		return
	case q.Has("upload_id"):
		f.partial[name] = append(f.partial[name], body...)
		if strings.HasSuffix(r.Header.Get("Content-Range"), "/*") {
			w.Header().Set("X-Http-Status-Code-Override", "308")
			return
		}
		body = f.partial[name]
	case q.Get("uploadType") == "resumable":
		f.partial[name] = nil
		w.Header().Set("Location", "http://"+r.Host+r.URL.RequestURI()+"&upload_id=1")
		return
	default: // The metadata and the content are the two parts of the body.
		_, params, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
		parts := multipart.NewReader(bytes.NewReader(body), params["boundary"])
		for range 2 {
			part, err := parts.NextPart()
			if err == nil {
				body, err = io.ReadAll(part)
			}
			if err != nil {
				gcsError(w, http.StatusBadRequest)
				return
			}
		}
	}
	f.generation++
	f.objects[name] = gcsObject{body, f.generation}
	_ = json.NewEncoder(w).Encode(f.describe(name))
}
