// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package licenses

// exceptions lists the dependencies that are accepted after a review of their license. No exception
// can admit the AGPL or a license that is not open source.
var exceptions = policy{
	{
		component: "github.com/weaveworks/common v0.0.0-20230728070032-dd9e68f319d5",
		license:   "LGPL-3.0",
		reason: "The LGPL covers only the script tools/integration/assert.sh, and the Go code is Apache-2.0. " +
			"Only the Thanos binary of the tests links the module.",
	},
}
