// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"cmp"
	"errors"
	"net/http"
	"sync/atomic"

	"github.com/go-kit/log"
	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/azure"
	"go.yaml.in/yaml/v2"
	"golang.org/x/sync/singleflight"
)

// errContainerCreated makes the SDK repeat its request, as it does after every transport error.
var errContainerCreated = errors.New("the container did not exist and has been created; try again")

// NewAzure returns the Azure container that the "config" section of a Thanos configuration
// describes. Unlike objstore, it sends no request, so that a node can start during an outage. The
// container is created when a request finds it missing.
func NewAzure(config []byte, component string) (objstore.Bucket, error) {
	c := azure.DefaultConfig
	if err := yaml.UnmarshalStrict(config, &c); err != nil {
		return nil, err
	}
	if c.MaxRetries > 0 { // As in azure.NewBucket.
		c.PipelineConfig.MaxTries = cmp.Or(c.PipelineConfig.MaxTries, int32(c.MaxRetries))
		c.ReaderConfig.MaxRetryRequests = cmp.Or(c.ReaderConfig.MaxRetryRequests, c.MaxRetries)
	}
	create := func() (any, error) { return azure.NewBucketWithConfig(log.NewNopLogger(), c, component, nil) }
	offline := c
	offline.StorageCreateContainer = false
	return azure.NewBucketWithConfig(log.NewNopLogger(), offline, component, func(next http.RoundTripper) http.RoundTripper {
		if !c.StorageCreateContainer {
			return observe(next)
		}
		return &containerCreator{next: observe(next), create: create}
	})
}

// containerCreator creates a missing container. It does not replace a container that has been
// deleted while in use, because a lost bucket must not look empty.
type containerCreator struct {
	next     http.RoundTripper
	create   func() (any, error) // Cannot be canceled.
	creating singleflight.Group
	used     atomic.Bool
}

func (c *containerCreator) RoundTrip(r *http.Request) (*http.Response, error) {
	used := c.used.Load()
	resp, err := c.next.RoundTrip(r)
	if err != nil || used {
		return resp, err
	}
	if resp.StatusCode < http.StatusMultipleChoices {
		c.used.Store(true)
	}
	if resp.Header.Get("X-Ms-Error-Code") != "ContainerNotFound" {
		return resp, nil
	}
	_ = resp.Body.Close()
	select {
	case result := <-c.creating.DoChan("", c.create):
		return nil, cmp.Or(result.Err, errContainerCreated)
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}
