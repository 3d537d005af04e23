// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import "github.com/prometheus/prometheus/config"

// CheckWriteConfig returns the error that Shipper.ApplyConfig would return for c.
func CheckWriteConfig(c *config.Config) error {
	_, err := newEndpoints(c)
	return err
}

// CheckReadConfig returns the error that Reader.ApplyConfig would return for c.
func CheckReadConfig(c *config.Config) error {
	_, err := new(Reader).replaceEndpoints(c)
	return err
}
