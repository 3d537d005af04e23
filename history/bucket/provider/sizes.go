// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"context"
	"encoding/xml"
	"net/url"
	"strings"
	"sync"

	"github.com/thanos-io/objstore"
)

// Sizes receives the sizes of the objects in a listing. It is safe for concurrent use.
//
// Every provider sends these sizes, but objstore.IterObjectAttributes has no field for them. They
// travel in the context, because that passes through every wrapper of a bucket. Remove this
// workaround when objstore lists sizes; TestListSizes covers it.
type Sizes struct {
	mu     sync.Mutex
	dir    string           // The listed directory, with the bucket's prefix.
	byName map[string]int64 // The names are relative to dir.
}

type sizesKey struct{}

// CollectSizes returns a context for one listing of a Uniform bucket.
func CollectSizes(ctx context.Context) (context.Context, *Sizes) {
	s := &Sizes{byName: map[string]int64{}}
	return context.WithValue(ctx, sizesKey{}, s), s
}

// Lookup returns the size of an object, whose name is relative to the listed directory.
func (s *Sizes) Lookup(name string) (size int64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	size, ok = s.byName[name]
	return size, ok
}

// sizesOf returns nil if the caller does not want sizes.
func sizesOf(ctx context.Context) *Sizes {
	s, _ := ctx.Value(sizesKey{}).(*Sizes)
	return s
}

func (s *Sizes) begin(dir string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dir = strings.TrimSuffix(dir, objstore.DirDelim)
}

func (s *Sizes) add(fullName string, size int64) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byName[strings.TrimPrefix(strings.TrimPrefix(fullName, s.dir), objstore.DirDelim)] = size
}

// addPage adds the objects in a response of S3 or Azure. It ignores what it cannot parse, because
// the caller asks for each size that is missing.
func (s *Sizes) addPage(text []byte) {
	var page struct {
		EncodingType string `xml:"EncodingType"`
		S3           []struct {
			Key  string `xml:"Key"`
			Size *int64 `xml:"Size"`
		} `xml:"Contents"`
		Azure []struct {
			Name string `xml:"Name"`
			Size *int64 `xml:"Properties>Content-Length"`
		} `xml:"Blobs>Blob"`
	}
	if xml.Unmarshal(text, &page) != nil {
		return
	}
	for _, object := range page.S3 {
		var err error
		if page.EncodingType == "url" {
			object.Key, err = url.QueryUnescape(object.Key)
		}
		if err == nil && object.Size != nil {
			s.add(object.Key, *object.Size)
		}
	}
	for _, blob := range page.Azure {
		if blob.Size != nil {
			s.add(blob.Name, *blob.Size)
		}
	}
}
