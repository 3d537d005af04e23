// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client_test

import "github.com/deucaliondb/deucalion/history/client"

// StatusError is an alias of an internal type, so the check of the Go API does not see its fields.
// This file stops compiling if a released field is removed or changes its type.
var (
	released client.StatusError
	_        error   = &released
	_        *string = &released.URL
	_        *int    = &released.Code
	_        *string = &released.Status
	_        *string = &released.Message
)
