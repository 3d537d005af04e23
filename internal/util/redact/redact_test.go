// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"encoding/json"
	"fmt"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestURLs(t *testing.T) {
	for text, want := range map[string]string{
		"http://u:p@h/x": "http://u:xxxxx@h/x",
		"url: 'https://u:a:b&c@d''e@h:1' # u:p@h":  "url: 'https://u:xxxxx@h:1' # u:p@h",
		"http://:p@h http://u@h":                   "http://:xxxxx@h http://u@h",
		"http://h:9090/x?mail=a@b http://[::1]:90": "http://h:9090/x?mail=a@b http://[::1]:90",
		"- http://h:9090\n- a@b":                   "- http://h:9090\n- a@b",
	} {
		require.Equal(t, want, URLs(text))
		b, err := json.Marshal(text)
		require.NoError(t, err)
		var got string
		require.NoError(t, json.Unmarshal(URLs(b), &got))
		require.Equal(t, want, got)
	}
}

func TestError(t *testing.T) {
	require.NoError(t, Error(nil))
	plain := fmt.Errorf("no URL in here")
	require.Same(t, plain, Error(plain))
	for _, text := range []string{"http://u:pass/word@h/x", "http://u:pass%zword@h/x", "http://u:pass word@h/x", "http://u:password@h h/x"} {
		_, err := url.Parse(text)
		require.Error(t, err)
		err = Error(fmt.Errorf("file f: %w", err))
		require.ErrorContains(t, err, "file f: the URL that ends in \"@h")
		require.NotContains(t, err.Error(), "pass/")
		require.NotContains(t, err.Error(), "word@")
		require.NotContains(t, err.Error(), "%z")
	}
}
