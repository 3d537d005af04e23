// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"context"
)

// Alone is the former name of [WithoutQuorum].
//
// Deprecated: Use WithoutQuorum.
func Alone(ctx context.Context) context.Context { return WithoutQuorum(ctx) }
