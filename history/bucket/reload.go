// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/thanos-io/objstore"
)

// Reloadable is a bucket whose client can be replaced while it is in use, so that its credentials can
// be rotated. Its location is fixed. It is safe for concurrent use.
type Reloadable struct {
	mu     sync.Mutex
	text   []byte          // The configuration in effect.
	client objstore.Bucket // Nil until the bucket has been opened.
}

// NewReloadable returns the bucket that text describes, without opening it.
func NewReloadable(text []byte) *Reloadable { return &Reloadable{text: text} }

// Open is like the function Open, but each request of the result uses the newest client.
func (r *Reloadable) Open() (objstore.Bucket, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client == nil {
		client, err := Open(r.text)
		if err != nil {
			return nil, err
		}
		r.client = client
	}
	return newestClient{r}, nil
}

// Prepare checks a configuration, and returns a function that puts it into effect. That function may
// be called again to undo a later change. Prepare sends no request, so it works during an outage,
// and accepts credentials that the bucket would reject.
//
// Even an unchanged text gets a new client, because credentials can also be in other files.
func (r *Reloadable) Prepare(text []byte, logger *slog.Logger) (apply func(), _ error) {
	return r.prepare(text, logger, func(rotation) (bool, error) { return true, nil })
}

// PrepareTested is like Prepare, but first tests credentials that may be new against the bucket. If
// they do not work, the old ones stay in effect.
func (r *Reloadable) PrepareTested(ctx context.Context, text []byte, logger *slog.Logger) (apply func(), _ error) {
	return r.prepare(text, logger, func(x rotation) (bool, error) { return x.test(ctx, logger) })
}

// prepare keeps the old client unless accept returns true.
func (r *Reloadable) prepare(text []byte, logger *slog.Logger, accept func(rotation) (bool, error)) (apply func(), _ error) {
	r.mu.Lock()
	oldText, oldClient := r.text, r.client
	r.mu.Unlock()
	changed := !bytes.Equal(text, oldText)
	if changed {
		if err := checkReplacement(oldText, text); err != nil {
			return nil, err
		}
	}
	client, err := openConfig(text, logger)
	if err != nil && changed {
		return nil, err
	}
	if err != nil { // A fault of the bucket must not hold up a change of the rules.
		logger.Warn("Cannot read the credentials for object storage again; keeping the previous ones", "err", err)
		return func() { r.replace(text, oldClient) }, nil
	}
	accepted, err := accept(rotation{previous: oldClient, next: client, text: text, changed: changed})
	if err != nil {
		return nil, err
	}
	if !accepted {
		client = oldClient
	}
	return func() { r.replace(text, client) }, nil
}

// replace does not close the old client, because requests may still use it. Its connections close
// once they are idle.
func (r *Reloadable) replace(text []byte, client objstore.Bucket) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.text = text
	if client != nil {
		r.client = client
	}
}

// checkReplacement returns an error unless text is valid, and describes the same objects as oldText.
// The cache, the uploads in flight and the check of the owner record all assume one location.
func checkReplacement(oldText, text []byte) error {
	before, err := locationOf(oldText)
	if err != nil {
		return err
	}
	after, err := locationOf(text)
	if err != nil {
		return err
	}
	for _, key := range slices.Backward(slices.Sorted(maps.Keys(before))) { // The type comes first.
		if before[key] != after[key] {
			return fmt.Errorf("%s has changed, but a reload cannot switch to another bucket; revert it, or restart the node", key)
		}
	}
	return CheckConfig(text, slog.New(slog.DiscardHandler))
}

// locationOf returns the values that determine where the objects are, by their key.
func locationOf(text []byte) (map[string]string, error) {
	c, err := parseConfig(text)
	if err != nil {
		return nil, err
	}
	location := map[string]string{"type": c.Type, "prefix": strings.Trim(c.Prefix, objstore.DirDelim)}
	for _, key := range []string{"bucket", "endpoint", "storage_account", "container", "directory"} {
		location["config."+key] = fmt.Sprint(c.Config[key])
	}
	connection, _ := c.Config["storage_connection_string"].(string)
	location["the account in config.storage_connection_string"] = withoutSecrets(connection)
	return location, nil
}

// withoutSecrets returns the fields of an Azure connection string that are not credentials.
func withoutSecrets(connection string) string {
	fields := slices.DeleteFunc(strings.Split(connection, ";"), func(field string) bool {
		name, _, _ := strings.Cut(field, "=")
		return name == "" || name == "AccountKey" || name == "SharedAccessSignature"
	})
	slices.Sort(fields)
	return strings.Join(fields, ";")
}

// newestClient forwards each call to the client of a Reloadable that has been opened.
type newestClient struct{ of *Reloadable }

func (n newestClient) client() objstore.Bucket {
	n.of.mu.Lock()
	defer n.of.mu.Unlock()
	return n.of.client
}

func (n newestClient) Close() error { return n.client().Close() }

func (n newestClient) Name() string { return n.client().Name() }

func (n newestClient) Provider() objstore.ObjProvider { return n.client().Provider() }

func (n newestClient) IsObjNotFoundErr(err error) bool { return n.client().IsObjNotFoundErr(err) }

func (n newestClient) IsAccessDeniedErr(err error) bool { return n.client().IsAccessDeniedErr(err) }

func (n newestClient) IsConditionNotMetErr(err error) bool {
	return n.client().IsConditionNotMetErr(err)
}

func (n newestClient) SupportedIterOptions() []objstore.IterOptionType {
	return n.client().SupportedIterOptions()
}

func (n newestClient) SupportedObjectUploadOptions() []objstore.ObjectUploadOptionType {
	return n.client().SupportedObjectUploadOptions()
}

func (n newestClient) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	return n.client().Iter(ctx, dir, f, options...)
}

func (n newestClient) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, options ...objstore.IterOption) error {
	return n.client().IterWithAttributes(ctx, dir, f, options...)
}

func (n newestClient) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return n.client().Get(ctx, name)
}

func (n newestClient) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return n.client().GetRange(ctx, name, off, length)
}

func (n newestClient) Exists(ctx context.Context, name string) (bool, error) {
	return n.client().Exists(ctx, name)
}

func (n newestClient) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	return n.client().Attributes(ctx, name)
}

func (n newestClient) Upload(ctx context.Context, name string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	return n.client().Upload(ctx, name, r, options...)
}

func (n newestClient) Delete(ctx context.Context, name string) error {
	return n.client().Delete(ctx, name)
}
