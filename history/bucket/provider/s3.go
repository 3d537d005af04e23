// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/go-kit/log"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/s3"
	"go.yaml.in/yaml/v2"
)

// NewS3 returns the S3 bucket that the "config" section of a Thanos configuration describes.
func NewS3(config []byte, component string, logger *slog.Logger) (objstore.Bucket, error) {
	c := s3.DefaultConfig
	c.PutUserMetadata = maps.Clone(c.PutUserMetadata) // Unmarshalling would change the default.
	if err := yaml.UnmarshalStrict(config, &c); err != nil {
		return nil, err
	}
	wrap := observe
	switch {
	case !c.SignatureV2:
	case s3utils.IsAmazonEndpoint(url.URL{Host: c.Endpoint}):
		logger.Warn("Ignoring signature_version2 in the object storage configuration, because Amazon S3 requires version 4; remove the setting")
	default:
		v2 := signatureV2{bucket: c.Bucket, endpoint: c.Endpoint, insecure: c.Insecure, keys: keysOf(c)}
		wrap = func(next http.RoundTripper) http.RoundTripper {
			v2.next = observe(next)
			return v2
		}
		// Over plain HTTP the client interleaves version 4 signatures with the body of an upload.
		// So it is configured for HTTPS, and the round tripper restores the scheme.
		c.Insecure = false
	}
	return s3.NewBucketWithConfig(log.NewNopLogger(), c, component, wrap)
}

// keysOf returns the credentials that objstore uses for c.
func keysOf(c s3.Config) *credentials.Credentials {
	switch {
	case c.AWSSDKAuth:
		return credentials.New(&s3.AWSSDKAuth{Region: c.Region})
	case c.AccessKey != "":
		return credentials.NewStaticV2(c.AccessKey, c.SecretKey, c.SessionToken)
	}
	return credentials.NewChainCredentials([]credentials.Provider{
		&credentials.EnvAWS{},
		&credentials.FileAWSCredentials{},
		&credentials.IAM{Client: &http.Client{Transport: http.DefaultTransport}, Endpoint: c.STSEndpoint},
	})
}

// signatureV2 replaces the version 4 signature of each request with one of version 2.
//
// objstore implements signature_version2 by overriding Retrieve, but minio-go 7.4.1 calls
// RetrieveWithCredContext, so the setting has no effect. Remove this workaround when
// TestS3SignatureVersion passes without it.
type signatureV2 struct {
	next             http.RoundTripper
	bucket, endpoint string
	insecure         bool
	keys             *credentials.Credentials
}

func (s signatureV2) RoundTrip(r *http.Request) (*http.Response, error) {
	keys, err := s.keys.GetWithContext(nil)
	if err != nil {
		if r.Body != nil {
			_ = r.Body.Close()
		}
		return nil, fmt.Errorf("get S3 credentials: %w", err)
	}
	r = r.Clone(r.Context())
	virtualHost := strings.HasPrefix(r.URL.Host, s.bucket+".") && !strings.HasPrefix(s.endpoint, r.URL.Host)
	if s.insecure {
		r.URL.Scheme = "http"
		if r.URL.Port() == "" && strings.HasSuffix(s.endpoint, ":443") { // Omitted as the default of HTTPS.
			r.URL.Host += ":443"
			r.Host = r.URL.Host
		}
	}
	for _, name := range []string{"Authorization", "X-Amz-Date", "X-Amz-Content-Sha256", "X-Amz-Security-Token"} {
		r.Header.Del(name)
	}
	if keys.SessionToken != "" {
		r.Header.Set("X-Amz-Security-Token", keys.SessionToken)
	}
	return s.next.RoundTrip(signer.SignV2(*r, keys.AccessKeyID, keys.SecretAccessKey, virtualHost))
}
