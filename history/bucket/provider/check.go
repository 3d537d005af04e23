// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
	"github.com/thanos-io/objstore/exthttp"
	"github.com/thanos-io/objstore/providers/azure"
	"github.com/thanos-io/objstore/providers/s3"
	"go.yaml.in/yaml/v2"
)

const bucketNameRemedy = "set config.bucket to the name of the bucket, without a scheme or path"

// CheckS3 finds the mistakes in a "config" section that NewS3 leaves to the first request.
func CheckS3(config []byte) error {
	var c s3.Config
	if err := yaml.Unmarshal(config, &c); err != nil {
		return err
	}
	if err := s3utils.CheckValidBucketName(c.Bucket); err != nil {
		return fmt.Errorf("%w; %s", err, bucketNameRemedy)
	}
	return nil
}

// CheckAzure finds the mistakes in a "config" section that NewAzure leaves to the first request.
func CheckAzure(config []byte) error {
	c := azure.DefaultConfig
	if err := yaml.Unmarshal(config, &c); err != nil {
		return err
	}
	invalidEndpoint := c.Endpoint == "" || strings.Contains(c.Endpoint, "://")
	if invalidEndpoint && c.StorageConnectionString == "" {
		return fmt.Errorf("config.endpoint must be a domain without a scheme; remove the key to use %s", azure.DefaultConfig.Endpoint)
	}
	return nil
}

// CheckGCS finds the mistakes in a "config" section without creating a client.
func CheckGCS(config []byte) error {
	c, err := parseGCS(config)
	if err != nil {
		return err
	}
	if strings.ContainsAny(c.Bucket, "/ ") {
		return errors.New("invalid bucket name; " + bucketNameRemedy)
	}
	if c.ServiceAccount != "" && !isCompleteKey(c.ServiceAccount) {
		return errors.New("config.service_account lacks type, client_email or private_key; paste the whole key file")
	}
	_, err = exthttp.DefaultTransport(c.HTTPConfig)
	return err
}

// isCompleteKey reports whether text has the required fields of a Google key file. It does not know
// those of other types than service_account.
func isCompleteKey(text string) bool {
	var key struct {
		Type       string `json:"type"`
		Email      string `json:"client_email"`
		PrivateKey string `json:"private_key"`
	}
	if json.Unmarshal([]byte(text), &key) != nil || key.Type == "" {
		return false
	}
	return key.Type != "service_account" || key.Email != "" && key.PrivateKey != ""
}
