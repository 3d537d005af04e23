// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package httpapi has the conventions that all handlers of the API share: the JSON envelope and the
// errors of Prometheus's API, the formats of parameters, and the limits on the clients of a response.
package httpapi
