package deploy_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/lab"
)

const (
	// projectLoadInterval is the time between two visitors, and between two probes. Neither waits for the one before.
	projectLoadInterval = 250 * time.Millisecond
	// visitorTimeout covers the first retry of a SYN after a gap of 30 s, which comes at 31 s or 35 s.
	visitorTimeout = 45 * time.Second
	// probeDialTimeout ends a probe before its kernel sends the SYN again, which it first does after a second.
	probeDialTimeout = 500 * time.Millisecond
)

// errBadStatus marks an answer other than 200, as opposed to a connection that failed or timed out.
var errBadStatus = errors.New("the site answers with an error")

// siteClient sends requests to a project's site from outside.
type siteClient struct {
	*http.Client
	base string
}

// newSiteClient returns a client that opens a connection for each request, and never repeats one.
func newSiteClient(base string, dialTimeout time.Duration) siteClient {
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			return lab.Dial(ctx, lab.ClientNamespace, network, addr)
		},
	}
	return siteClient{&http.Client{Transport: transport, Timeout: visitorTimeout}, base}
}

// withKeepAlive returns a client that reuses its connections. If a reused one breaks before the answer, it repeats a
// GET, as HTTP allows. It repeats a POST only if it has sent nothing of it.
func (c siteClient) withKeepAlive() siteClient {
	transport := c.Transport.(*http.Transport).Clone()
	transport.DisableKeepAlives = false
	return siteClient{&http.Client{Transport: transport, Timeout: c.Timeout}, c.base}
}

func (c siteClient) send(ctx context.Context, method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.base+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}

	req.Header.Set("Content-Type", "text/plain")
	resp, err := c.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s %s: %w: %s", method, path, errBadStatus, resp.Status)
	}

	page, err := io.ReadAll(resp.Body)
	return string(page), err
}

func (c siteClient) get(ctx context.Context, path string) (string, error) {
	return c.send(ctx, http.MethodGet, path, "")
}

// storeNote uploads a file whose name and text are both the note.
func (c siteClient) storeNote(ctx context.Context, note string) error {
	_, err := c.send(ctx, http.MethodPost, "/notes?name="+note, note)
	return err
}

// gapMeter finds the longest time without a successful answer.
type gapMeter struct {
	last    time.Time
	longest time.Duration
}

// mark ends a gap.
func (g *gapMeter) mark() {
	now := time.Now()
	g.longest = max(g.longest, now.Sub(g.last))
	g.last = now
}

// requestTally counts the requests of one kind of client.
type requestTally struct {
	sent, failed int
	firstErr     error
}

func (r requestTally) String() string {
	if r.sent == 0 {
		return "-"
	}
	return fmt.Sprint(r.failed, " of ", r.sent)
}

// loadResult is what the visitors and the probes saw during an event.
type loadResult struct {
	fresh, keptAlive, slow requestTally
	badAnswers             int           // the failures that are answers
	longestWait            time.Duration // of a visitor, for any result
	outage                 gapMeter      // as the probes saw it
	confirmed              []string      // the notes that the site has said it stored
}

func (r *loadResult) count(tally *requestTally, err error) {
	tally.sent++
	if err == nil {
		return
	}

	tally.failed++
	tally.firstErr = cmp.Or(tally.firstErr, fmt.Errorf("at %s: %w", time.Now().Format(time.StampMilli), err))
	if errors.Is(err, errBadStatus) {
		r.badAnswers++
	}
}

// checkRequests returns an error if any request has failed.
func (r *loadResult) checkRequests() error {
	var errs []error
	for kind, tally := range map[string]requestTally{
		"requests on new connections": r.fresh,
		"requests with keep-alive":    r.keptAlive,
		"slow requests":               r.slow,
	} {
		if tally.failed > 0 {
			errs = append(errs, fmt.Errorf("%s %s failed, the first %w", tally, kind, tally.firstErr))
		}
	}
	return errors.Join(errs...)
}

// projectLoad is the traffic during an event.
type projectLoad struct {
	site      *projectSite
	keptAlive siteClient

	mu     sync.Mutex
	result loadResult
}

// startLoad sends visitors and probes. withSlowRequests also keeps one request for /report under way at all times.
// stop sends no more requests, and waits for those that are under way.
func (s *projectSite) startLoad(withSlowRequests bool) (stop func() loadResult) {
	l := &projectLoad{site: s, keptAlive: s.visitor.withKeepAlive()}
	l.result.outage.last = time.Now()

	var requests sync.WaitGroup
	ctx := s.T.Context()
	sending, stopSending := context.WithCancel(ctx)
	requests.Go(func() {
		ticks := time.Tick(projectLoadInterval)
		for turn := 0; sending.Err() == nil; turn++ {
			requests.Go(func() { l.visit(ctx, turn) })
			requests.Go(func() { l.probe(ctx) })
			<-ticks
		}

		l.endOutage() // for a site that is still down, it ends with the load
	})

	if withSlowRequests {
		requests.Go(func() {
			for ticks := time.Tick(projectLoadInterval); sending.Err() == nil; <-ticks {
				l.requestReport(ctx)
			}
		})
	}

	return func() loadResult {
		stopSending()
		requests.Wait()
		l.keptAlive.CloseIdleConnections()
		return l.result
	}
}

// visit sends one request. In turn, it reads and writes, with and without keep-alive.
func (l *projectLoad) visit(ctx context.Context, turn int) {
	client, tally := l.site.visitor, &l.result.fresh
	if turn%2 == 1 {
		client, tally = l.keptAlive, &l.result.keptAlive
	}

	var note string
	var err error
	sent := time.Now()
	if l.site.project.storesNotes && turn%4 >= 2 {
		note = l.site.newNote()
		err = client.storeNote(ctx, note)
	} else {
		_, err = client.get(ctx, "/")
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.result.count(tally, err)
	l.result.longestWait = max(l.result.longestWait, time.Since(sent))
	if err == nil && note != "" {
		l.result.confirmed = append(l.result.confirmed, note)
	}
}

// requestReport uses a new connection, since a client with keep-alive would hide a cut by repeating the request.
func (l *projectLoad) requestReport(ctx context.Context) {
	_, err := l.site.visitor.get(ctx, "/report")

	l.mu.Lock()
	defer l.mu.Unlock()
	l.result.count(&l.result.slow, err)
}

func (l *projectLoad) probe(ctx context.Context) {
	if _, err := l.site.prober.get(ctx, "/"); err == nil {
		l.endOutage()
	}
}

func (l *projectLoad) endOutage() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.result.outage.mark()
}
