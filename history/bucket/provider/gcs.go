// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"time"

	"cloud.google.com/go/storage"
	"github.com/go-kit/log"
	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/gcs"
	"go.yaml.in/yaml/v2"
	"golang.org/x/oauth2"
	"google.golang.org/api/googleapi"
	"google.golang.org/api/iterator"
)

const (
	// gcsAttempts is the default of max_retries. The SDK would retry until the context ends, so a
	// query would hang during an outage instead of failing with the reason.
	gcsAttempts = 3
	// tokenTimeout limits a request for an access token, which ignores the caller's context.
	tokenTimeout = 30 * time.Second
)

// NewGCS returns the Google Cloud Storage bucket that the "config" section of a Thanos
// configuration describes. With service_account, the SDK contacts only the token_uri of that key
// and the storage endpoint, which STORAGE_EMULATOR_HOST overrides.
func NewGCS(config []byte, component string, logger *slog.Logger) (objstore.Bucket, error) {
	c, err := parseGCS(config)
	if err != nil {
		return nil, err
	}
	if c.UseGRPC {
		// The gRPC client ignores http_config and STORAGE_EMULATOR_HOST, and exports its own metrics.
		logger.Warn("Ignoring use_grpc in the object storage configuration; the bucket is accessed over HTTP")
		c.UseGRPC = false
	}
	if c.MaxRetries <= 0 {
		c.MaxRetries = gcsAttempts
	}
	ctx := context.WithValue(context.Background(), oauth2.HTTPClient, &http.Client{Timeout: tokenTimeout})
	b, err := gcs.NewBucketWithConfig(ctx, log.NewNopLogger(), c, component, observe)
	if err != nil {
		return nil, err
	}
	return gcsBucket{Bucket: b, chunkSize: cmp.Or(max(c.ChunkSizeBytes, 0), googleapi.DefaultUploadChunkSize)}, nil
}

// parseGCS parses and validates the "config" section for NewGCS.
func parseGCS(config []byte) (gcs.Config, error) {
	c := gcs.DefaultConfig
	if err := yaml.UnmarshalStrict(config, &c); err != nil {
		return c, err
	}
	switch {
	case c.ServiceAccount != "" && !json.Valid([]byte(c.ServiceAccount)):
		return c, errors.New("config.service_account must be the JSON content of a key file; to use a path, set GOOGLE_APPLICATION_CREDENTIALS instead")
	case c.ServiceAccount == "" && os.Getenv("STORAGE_EMULATOR_HOST") != "" && os.Getenv("GOOGLE_APPLICATION_CREDENTIALS") == "":
		// objstore would look for real credentials on the metadata server and send them to the emulator.
		return c, errors.New("STORAGE_EMULATOR_HOST needs explicit credentials; set config.service_account")
	case c.Bucket == "":
		return c, errors.New("missing Google Cloud Storage bucket name; set config.bucket")
	}
	return c, nil
}

// gcsBucket makes objstore's GCS client behave like its S3 client.
type gcsBucket struct {
	*gcs.Bucket
	chunkSize int
}

// IsAccessDeniedErr implements objstore.Bucket. objstore recognizes only gRPC errors.
func (gcsBucket) IsAccessDeniedErr(err error) bool {
	e, ok := errors.AsType[*googleapi.Error](err)
	return ok && (e.Code == http.StatusForbidden || e.Code == http.StatusUnauthorized)
}

// Upload implements objstore.Bucket. Unlike objstore, it retries unconditional uploads, and does
// not allocate a whole chunk for a small object.
func (b gcsBucket) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // Aborts the upload if r fails. Closing the writer would store a partial object.
	if len(options) > 0 {
		return b.Bucket.Upload(ctx, name, r, options...)
	}
	w := b.Handle().Object(name).Retryer(storage.WithPolicy(storage.RetryAlways)).NewWriter(ctx)
	w.ChunkSize = b.chunkSize
	if size, err := objstore.TryToGetSize(r); err == nil && size < int64(b.chunkSize) {
		w.ChunkSize = int(size) + 1 // An object that fills its chunk takes several requests.
	}
	if _, err := io.Copy(w, r); err != nil {
		return err
	}
	return w.Close()
}

// Iter implements objstore.Bucket.
func (b gcsBucket) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	if sizesOf(ctx) != nil && objstore.ApplyIterOptions(options...).Recursive {
		return b.iterWithSizes(ctx, dir, f)
	}
	return b.IterWithAttributes(ctx, dir, func(a objstore.IterObjectAttributes) error { return f(a.Name) }, options...)
}

// iterWithSizes is a recursive Iter that asks for the sizes, which objstore does not.
func (b gcsBucket) iterWithSizes(ctx context.Context, dir string, f func(string) error) error {
	query := &storage.Query{}
	if dir != "" {
		query.Prefix = strings.TrimSuffix(dir, objstore.DirDelim) + objstore.DirDelim
	}
	if err := query.SetAttrSelection([]string{"Name", "Size"}); err != nil {
		return err
	}
	for objects := b.Handle().Objects(ctx, query); ; {
		object, err := objects.Next()
		if errors.Is(err, iterator.Done) {
			return nil
		}
		if err != nil {
			return err
		}
		if object.Name == query.Prefix {
			continue
		}
		sizesOf(ctx).add(object.Name, object.Size)
		if err := f(object.Name); err != nil {
			return err
		}
	}
}

// IterWithAttributes implements objstore.Bucket. It omits the placeholder object that the Cloud
// Console creates for the listed folder.
func (b gcsBucket) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, options ...objstore.IterOption) error {
	placeholder := strings.TrimSuffix(dir, objstore.DirDelim) + objstore.DirDelim
	return b.Bucket.IterWithAttributes(ctx, dir, func(a objstore.IterObjectAttributes) error {
		if a.Name == placeholder {
			return nil
		}
		return f(a)
	}, options...)
}
