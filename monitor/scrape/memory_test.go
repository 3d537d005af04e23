// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// meteredNode scrapes only on request. Each job has one target, whose response the test sets. It must
// run in a synctest bubble.
type meteredNode struct {
	*singleNode
	t        *testing.T
	policy   *memory.Policy
	handlers sync.Map // From job to http.HandlerFunc.
	gates    map[string]gate
}

// gate stops a scrape loop before each scrape.
type gate struct{ reached, open chan struct{} }

// startMeteredNode starts a node whose consumers may use the given bytes. jobs maps the name of each
// job to additional settings.
func startMeteredNode(t *testing.T, usable int64, jobs map[string]string, modify ...func(*scrape.Options)) *meteredNode {
	n := &meteredNode{t: t, policy: testnode.MemoryPolicy(usable), gates: map[string]gate{}}
	n.singleNode = startSingleNode(t, "", append(modify, func(o *scrape.Options) {
		o.Memory, o.Features.Zstd = n.policy, true
		o.HTTPClientOptions = []common.HTTPClientOption{common.WithDialContextFunc(n.serve())}
	})...)
	n.BeforeScrape(func(job string) {
		select {
		case n.gates[job].reached <- struct{}{}:
		case <-t.Context().Done():
		}
		select {
		case <-n.gates[job].open:
		case <-t.Context().Done():
		}
	})
	yaml := "global: {scrape_interval: 1m, scrape_timeout: 1m}\nscrape_configs:\n"
	for job, settings := range jobs {
		n.gates[job] = gate{make(chan struct{}), make(chan struct{})}
		yaml += fmt.Sprintf("- {job_name: %s, metrics_path: /%[1]s, static_configs: [{targets: ['app.test:80']}], %s}\n", job, settings)
	}
	n.configure(t, yaml)
	for _, g := range n.gates {
		<-g.reached
	}
	return n
}

// serve starts the targets' server, and returns the function that connects to it.
func (n *meteredNode) serve() common.DialContextFunc {
	l := pipeListener{make(chan net.Conn), n.t.Context()}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", text)
		if h, ok := n.handlers.Load(r.URL.Path[1:]); ok {
			h.(http.HandlerFunc)(w, r)
		}
	})}
	go func() { _ = s.Serve(l) }()
	n.t.Cleanup(func() {
		_ = s.Close()
		time.Sleep(time.Minute) // Let the connections close.
	})
	return l.dial
}

// pipeListener accepts connections that have no buffers, which would distort the size of the heap.
type pipeListener struct {
	conns chan net.Conn
	ctx   context.Context
}

func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (pipeListener) Close() error   { return nil }
func (pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (n *meteredNode) scrapeWith(job string, h http.HandlerFunc) error {
	n.handlers.Store(job, h)
	defer n.handlers.Delete(job)
	n.gates[job].open <- struct{}{}
	<-n.gates[job].reached
	require.Zero(n.t, n.policy.Used(memory.Scrapes), "a finished scrape holds no memory")
	return n.Pools().TargetsActive()[job][0].LastError()
}

func (n *meteredNode) scrape(job string, body []byte) error {
	return n.scrapeWith(job, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(body)))
		_, _ = w.Write(body)
	})
}

// exposition returns n lines, in which each %[1]d of format is the number of the line.
func exposition(format string, n int) (body []byte) {
	for i := range n {
		body = fmt.Appendf(body, format+"\n", i)
	}
	return body
}

const (
	requestSeries = `requests_total{handler="/api/v1/customers/%[1]d/orders",method="GET",code="200"} 1`
	dropRequests  = `metric_relabel_configs: [{source_labels: [__name__], regex: "requests.*", action: drop}]`
)

// A target that exceeds the series limit is down, with the reason, until it is fixed. It leaves
// neither series nor cache entries behind, and does not affect other jobs.
func TestScrapeAtSeriesLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startMeteredNode(t, 64<<20, map[string]string{"noisy": "", "quiet": ""})
		n.FSM.LimitSeries(fsm.SeriesLimit{Series: 1000, Node: "n1"})
		good := []byte("early 1\nlate 1\n")
		require.NoError(t, n.scrape("noisy", good))
		series := n.FSM.SeriesCount()

		for range 2 {
			err := n.scrape("noisy", fmt.Appendf(nil, "early 1\n%slate 1\n", exposition(requestSeries, 5000)))
			require.ErrorIs(t, err, fsm.ErrTooManySeries)
			require.ErrorContains(t, err, `job "noisy"`)
			require.False(t, scrape.MayDependOnNode(err))
			require.Equal(t, series, n.FSM.SeriesCount())
			require.Zero(t, n.policy.Used(memory.ScrapeCache))
		}
		require.NoError(t, n.scrape("quiet", good))
		require.NoError(t, n.scrape("noisy", good))
		require.Equal(t, "1 0 0 1 ", n.values(t, "up", "noisy"))
		require.Equal(t, "1 stale 1 ", n.values(t, "early", "noisy"))
		require.Equal(t, "1 stale 1 ", n.values(t, "late", "noisy"))
		require.Empty(t, n.values(t, "requests_total", "noisy"))
	})
}

// Dropped series and their metadata are cached only while memory is plentiful. Stale markers do not
// depend on that.
func TestDroppedSeriesYieldMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startMeteredNode(t, 16<<20, map[string]string{"a": dropRequests})
		dropped := exposition("# HELP requests_%[1]d Requests.\nrequests_%[1]d 1", 4000)
		require.NoError(t, n.scrape("a", append(dropped, "kept 1\ngone 1\n"...)))
		require.Greater(t, n.policy.Used(memory.ScrapeCache), int64(len(dropped)))

		n.policy.Track(memory.Series, func() int64 { return 10 << 20 })
		for range 2 {
			require.NoError(t, n.scrape("a", append(dropped, "kept 1\n"...)))
			require.Less(t, n.policy.Used(memory.ScrapeCache), int64(10_000))
		}
		require.Equal(t, "1 1 1 ", n.values(t, "kept", "a"))
		require.Equal(t, "1 stale ", n.values(t, "gone", "a"))
	})
}

// Relabeling can map any number of cache entries to one series, so the series limit does not bound
// the cache.
func TestScrapeCacheIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startMeteredNode(t, 64<<20, map[string]string{"large": "metric_relabel_configs: [{regex: handler, action: labeldrop}]", "small": ""})
		n.policy.Track(memory.Series, n.policy.Limit)
		require.NoError(t, n.scrape("small", exposition(requestSeries, 50)))
		require.ErrorContains(t, n.scrape("large", exposition(requestSeries, 5000)), "scrape caches of this node are full")
		require.NoError(t, n.scrape("small", exposition(requestSeries, 60)))
	})
}

// A response is scraped if it fits into memory and body_size_limit, however it is encoded.
func TestLargeResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		encoders := map[string]func(io.Writer) io.WriteCloser{
			"identity": func(w io.Writer) io.WriteCloser { return nopCloser{w} },
			"gzip": func(w io.Writer) io.WriteCloser {
				z, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)
				return z
			},
			"zstd": func(w io.Writer) io.WriteCloser {
				z, _ := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<16))
				return z
			},
		}
		jobs := map[string]string{"limited": "body_size_limit: 1MB"}
		for encoding := range encoders {
			jobs[encoding] = "body_size_limit: 50MB, " + dropRequests
		}
		n := startMeteredNode(t, 8<<20, jobs)
		line := `requests{text="` + strings.Repeat("x", 1000) + "\"} 1\n"
		fits, tooLarge := []byte(strings.Repeat(line, 2000)+"kept 1\n"), bytes.Repeat([]byte(line), 8000)
		for encoding, encoder := range encoders {
			scrapeOnce := func(body []byte) error {
				return n.scrapeWith(encoding, func(w http.ResponseWriter, _ *http.Request) {
					w.Header().Set("Content-Encoding", encoding)
					z := encoder(w)
					_, _ = z.Write(body)
					_ = z.Close()
				})
			}
			require.NoError(t, scrapeOnce(fits), encoding)
			err := scrapeOnce(tooLarge)
			require.ErrorContains(t, err, "not enough memory for this scrape", encoding)
			require.False(t, scrape.MayDependOnNode(err))
			require.NoError(t, scrapeOnce([]byte("kept 1\n")), encoding)
			require.Equal(t, "1 stale 1 ", n.values(t, "kept", encoding))

			require.Error(t, scrapeOnce(tooLarge[:4000*len(line)]), encoding)
			require.NoError(t, scrapeOnce(tooLarge[:4000*len(line)]), "%s: it fits once its size is known", encoding)
		}
		require.EqualValues(t, 2*len(encoders), n.metric(t, "deucalion_scrape_given_up_total"))
		require.ErrorContains(t, n.scrape("identity", tooLarge), "not enough memory for this scrape")
		require.EqualError(t, n.scrape("limited", fits), "body size limit exceeded")
		require.ErrorIs(t, n.scrapeWith("identity", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			_, _ = io.WriteString(w, "kept 1\n")
		}), io.ErrUnexpectedEOF)
	})
}

type nopCloser struct{ io.Writer }

func (nopCloser) Close() error { return nil }

// The reported size of a scrape cache matches the heap that it occupies, and follows the target when
// that shrinks.
func TestScrapeCacheSize(t *testing.T) {
	for name, format := range map[string]string{
		"stored":   `http_` + requestSeries,
		"dropped":  requestSeries,
		"metadata": "# HELP requests_%[1]d The number of requests that were served.\n# TYPE requests_%[1]d counter",
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startMeteredNode(t, 1<<30, map[string]string{"a": dropRequests}, func(o *scrape.Options) {
					o.Appendable = testnode.DiscardingAppendable{}
					o.StoredLabels = func(ls labels.Labels) (labels.Labels, bool) { return ls, false }
				})
				small := []byte("a 1\n")
				require.NoError(t, n.scrape("a", small))
				body := exposition(format, 20_000)
				before := testnode.LiveHeap()
				for range 2 {
					require.NoError(t, n.scrape("a", body))
				}
				grown := testnode.LiveHeap() - before
				require.InEpsilon(t, grown, n.policy.Used(memory.ScrapeCache), 0.2)

				for range 12 { // Prometheus keeps metadata for ten scrapes.
					require.NoError(t, n.scrape("a", small))
				}
				require.Less(t, n.policy.Used(memory.ScrapeCache), grown/100)
				require.Less(t, testnode.LiveHeap()-before, grown/5)
				runtime.KeepAlive(body)
			})
		})
	}
}

// Instances of one program share the keys of their caches, and the map that only a scrape needs.
func TestScrapeCachesShareMemory(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // A collection forgets the recent keys.
	synctest.Test(t, func(t *testing.T) {
		jobs := map[string]string{}
		for i := range 10 {
			jobs[fmt.Sprint("job", i)] = ""
		}
		n := startMeteredNode(t, 1<<30, jobs, func(o *scrape.Options) {
			o.Appendable = testnode.DiscardingAppendable{}
			stored := labels.FromStrings("__name__", "stored")
			o.StoredLabels = func(labels.Labels) (labels.Labels, bool) { return stored, true }
		})
		body := exposition(requestSeries, 2000)
		before := testnode.LiveHeap()
		for range 3 {
			for job := range jobs {
				require.NoError(t, n.scrape(job, body))
			}
		}
		require.Less(t, testnode.LiveHeap()-before, n.policy.Used(memory.ScrapeCache)*7/10)
		runtime.KeepAlive(body)
	})
}

// The memory that a scrape reserves matches the heap that it holds when it commits.
func TestScrapeSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var atCommit func()
		n := startMeteredNode(t, 1<<30, map[string]string{"a": ""}, func(o *scrape.Options) {
			o.Appendable = commitObserver{o.Appendable, func() { atCommit() }}
		})
		body := exposition(requestSeries, 20_000)
		atCommit = func() {}
		for range 2 {
			require.NoError(t, n.scrape("a", body))
		}
		var grown, reserved int64
		before := testnode.LiveHeap()
		atCommit = func() { grown, reserved = testnode.LiveHeap()-before, n.policy.Used(memory.Scrapes) }
		require.NoError(t, n.scrape("a", body))
		require.InEpsilon(t, grown, reserved, 0.25)
	})
}

// A scrape waits for a free CPU, whether its series are new or not.
func TestScrapesAreParsedInTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startMeteredNode(t, 1<<30, map[string]string{"a": ""})
		waits := func(series int) bool {
			waiting := make(chan int, 1)
			require.NoError(t, n.scrapeWith("a", func(w http.ResponseWriter, _ *http.Request) {
				_, other := n.CPUs().Begin(t.Context(), cpu.TaskOptions{})
				other.Widen(n.CPUs().Slots())
				other.Yield(t.Context())
				time.AfterFunc(time.Millisecond, func() {
					waiting <- n.CPUs().Waiting()
					other.End()
				})
				_, _ = w.Write(exposition(requestSeries, series))
			}))
			return <-waiting > 0
		}
		require.True(t, waits(1000))
		require.True(t, waits(1010))
	})
}

// commitObserver calls a function before each commit.
type commitObserver struct {
	storage.AppendableV2
	observe func()
}

func (c commitObserver) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return observedAppender{c.AppendableV2.AppenderV2(ctx), c.observe}
}

type observedAppender struct {
	storage.AppenderV2
	observe func()
}

func (a observedAppender) Commit() error {
	a.observe()
	return a.AppenderV2.Commit()
}

// Scheduled scrapes are metered across a reload, and a removed target's cache stops counting.
func TestScrapeCacheFollowsTarget(t *testing.T) {
	body := exposition(requestSeries, 1000)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", text)
		_, _ = w.Write(body)
	}))
	defer s.Close()
	job := func(settings string) string {
		return fmt.Sprintf("scrape_configs: [{job_name: a, scrape_interval: 200ms, static_configs: [{targets: ['%s']}], %s}]", s.Listener.Addr(), settings)
	}
	policy := testnode.MemoryPolicy(64 << 20)
	n := startSingleNode(t, job(""), func(o *scrape.Options) { o.Memory = policy })
	await := func(from, to int64) {
		t.Helper()
		require.Eventually(t, func() bool {
			runtime.GC()
			used := policy.Used(memory.ScrapeCache)
			return from <= used && used <= to
		}, testnode.Timeout, 50*time.Millisecond)
	}
	await(200_000, 300_000)
	n.configure(t, job(dropRequests))
	await(100_000, 180_000)
	n.configure(t, "")
	await(0, 0)
}

// As in Prometheus, a body without a gzip header is an error, even if it is empty.
func TestEmptyGzipResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startMeteredNode(t, 8<<20, map[string]string{"a": ""})
		require.EqualError(t, n.scrapeWith("a", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
		}), "EOF")
	})
}
