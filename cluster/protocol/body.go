// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import "reflect"

// A body is the reflect.Type of a JSON value, or a string that describes another encoding.
type body any

const (
	nothing          = "nothing"
	remoteReadStream = "a streamed remote read response"
)

func jsonOf[T any]() body { return reflect.TypeFor[T]() }
