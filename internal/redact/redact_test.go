// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestURLs(t *testing.T) {
	for text, want := range map[string]string{
		"http://u:p@h/x": "http://u:xxxxx@h/x",
		"url: 'https://u:a:b&c@d''e@h:1' # u:p@h":  "url: 'https://u:xxxxx@h:1' # u:p@h",
		"http://:p@h http://u@h":                   "http://:xxxxx@h http://xxxxx@h",
		"https://t:@h socks5://t@h ssh://git@h":    "https://xxxxx@h socks5://xxxxx@h ssh://git@h",
		`Post "http://h?db=a&p=b<c&apiKey=d": EOF`: `Post "http://h?db=a&p=xxxxx&apiKey=xxxxx": EOF`,
		"url: 'http://h?token=a''b'\nkey: c":       "url: 'http://h?token=xxxxx'\nkey: c",
		"http://h?target=http%3A%2F%2Fu%3Ap%40h":   "http://h?target=xxxxx",
		"http://h?module=m&target=a%3A1&key=":      "http://h?module=m&target=a%3A1&key=",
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
	for text, want := range map[string]string{
		"http://u:hunter#2@h/x":                 `the URL that starts with "http://u" cannot be parsed`,
		"https://h:8000 session_token:hunter/2": `the URL that starts with "https://h" cannot be parsed`,
	} {
		_, err := url.Parse(text)
		require.ErrorContains(t, Error(err), want)
		require.NotContains(t, Error(err).Error(), "hunter")
	}
	require.EqualError(t, Error(fmt.Errorf("unknown unit in duration %q", `5s password:hun"ter`)),
		`unknown unit in duration "5s password:<secret>"`)
}

func TestYAML(t *testing.T) {
	const format = `- oauth2:
    endpoint_params:
      audience: a
      custom: %s
    token_url: t
- params:
    api_key:%s
    module:
    - m
  labels:
    __param_token: %s
    token: t
`
	require.Equal(t, fmt.Sprintf(format, "<secret>", " [<secret>]", "<secret>"),
		YAML(fmt.Sprintf(format, "|\n        a\n\n        b: c", "\n    - a\n    - b", "a\n      b")))
}

// The configuration of a scrape pool has its settings at the top level.
func TestYAMLHeaders(t *testing.T) {
	const format = `http_headers:
  X-Api-Key:
    values:%s
    files:
    - f
filters:
- name: n
  values:
  - v
`
	require.Equal(t, fmt.Sprintf(format, " [<secret>]"), YAML(fmt.Sprintf(format, "\n    - a\n    - b")))
}

func TestTargets(t *testing.T) {
	require.JSONEq(t, `{"__param_key":"xxxxx","__param_module":"m"}`, string(Targets([]byte(`{"__param_key":"a\"b","__param_module":"m"}`))))
}

func TestLogger(t *testing.T) {
	var log strings.Builder
	u := &url.URL{Scheme: "http", Host: "h", RawQuery: "p=hush"}
	Logger(slog.New(slog.NewJSONHandler(&log, nil))).With("url", u).WithGroup("g").
		Info(u.String(), slog.Group("in", "err", fmt.Errorf("get %q", u)), "text", u.String(), "n", 1)
	require.Equal(t, 4, strings.Count(log.String(), "p=xxxxx"))
	require.Contains(t, log.String(), `"n":1`)
}
