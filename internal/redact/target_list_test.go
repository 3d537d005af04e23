// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTargetListEqualsTargets(t *testing.T) {
	parts := []string{
		"http://h", "http://h?", "socks5://", "u:p", "@", "?", "&", `\u0026`, "token=x", "p=", "module=m", " ", `\"`, `","l":"`,
		"target=http%3A%2F%2Fh", "%40h", "%3Fkey%3Dx", "%3fkey%3dx", `","__param_key":"`, `","__param_module":"`,
	}
	random := rand.New(rand.NewPCG(1, 1))
	for range 20_000 {
		text := []byte(`{"l":"`)
		for range random.IntN(12) {
			text = append(text, parts[random.IntN(len(parts))]...)
		}
		text = append(text, `"}`...)
		require.Equal(t, string(Targets(text)), string(TargetList(text)), "%s", text)
	}
}
