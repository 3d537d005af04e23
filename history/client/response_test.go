// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func response(code int, body string) *http.Response {
	return &http.Response{
		StatusCode: code, Header: http.Header{"X-Deucalion-Node": {"n1"}},
		Body: io.NopCloser(strings.NewReader(body)), Request: httptest.NewRequest(http.MethodGet, "/", nil),
	}
}

func TestReadReturnsDataWarningsAndHeader(t *testing.T) {
	got, err := ReadResponse[int](response(http.StatusOK, `{"data":7,"warnings":["n2 is down"]}`), nil)
	require.NoError(t, err)
	require.Equal(t, Response[int]{Data: new(7), Warnings: []string{"n2 is down"}, Header: http.Header{"X-Deucalion-Node": {"n1"}}}, got)
}

func TestReadRejectsResponsesWithoutData(t *testing.T) {
	for _, c := range []struct {
		code          int
		body, message string
	}{
		{http.StatusServiceUnavailable, `{"data":7,"error":"no leader"}`, "no leader"},
		{http.StatusOK, `{"data":7,"error":"aborted"}`, "aborted"},
		{http.StatusOK, `{}`, "{}"},
		{http.StatusOK, "<html>", "<html>"},
	} {
		_, err := ReadResponse[int](response(c.code, c.body), nil)
		require.Equal(t, &StatusError{URL: "/", Code: c.code, Message: c.message}, err)
	}
}

func TestReadUpToLimit(t *testing.T) {
	const body = `{"data":7}`
	_, err := ReadResponseUpTo[int](response(http.StatusOK, body), int64(len(body)))
	require.NoError(t, err)
	_, err = ReadResponseUpTo[int](response(http.StatusOK, body), int64(len(body))-1)
	require.ErrorIs(t, err, ErrTooLarge)
	require.ErrorAs(t, err, new(*StatusError), "any other error would be retried")
}
