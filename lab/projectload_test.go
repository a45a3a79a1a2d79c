package lab_test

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

// siteClient sends each request to a project's site on a new connection from outside, and never repeats one.
type siteClient struct {
	*http.Client
	base string
}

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

// loadResult is what the visitors and the probes saw during an event.
type loadResult struct {
	sent                   int
	connFailed, badAnswers int
	firstConnErr           error
	longestWait            time.Duration // of a visitor, for any result
	gap, probeGap          gapMeter
	confirmed              []string // the notes that the site has said it stored
}

func (r *loadResult) addVisit(note string, took time.Duration, err error) {
	r.sent++
	r.longestWait = max(r.longestWait, took)

	switch {
	case errors.Is(err, errBadStatus):
		r.badAnswers++
	case err != nil:
		r.connFailed++
		r.firstConnErr = cmp.Or(r.firstConnErr, fmt.Errorf("at %s: %w", time.Now().Format(time.StampMilli), err))
	default:
		r.gap.mark()
		if note != "" {
			r.confirmed = append(r.confirmed, note)
		}
	}
}

// startLoad sends visitors, who read and write in turn, and probes, which only read. stop sends no more of them, and
// waits for those that are under way.
func (s *projectSite) startLoad() (stop func() loadResult) {
	ctx, begin := s.t.Context(), time.Now()
	var mu sync.Mutex
	result := loadResult{gap: gapMeter{last: begin}, probeGap: gapMeter{last: begin}}

	visit := func(turn int) {
		var note string
		var err error
		sent := time.Now()
		if s.project.storesNotes && turn%2 == 1 {
			note = s.newNote()
			err = s.visitor.storeNote(ctx, note)
		} else {
			_, err = s.visitor.get(ctx, "/")
		}

		mu.Lock()
		defer mu.Unlock()
		result.addVisit(note, time.Since(sent), err)
	}
	probe := func() {
		if _, err := s.prober.get(ctx, "/"); err == nil {
			mu.Lock()
			defer mu.Unlock()
			result.probeGap.mark()
		}
	}

	var requests sync.WaitGroup
	sending, stopSending := context.WithCancel(ctx)
	requests.Go(func() {
		ticks := time.Tick(projectLoadInterval)
		for turn := 0; sending.Err() == nil; turn++ {
			requests.Go(func() { visit(turn) })
			requests.Go(probe)
			<-ticks
		}

		// For a site that is still down, the gap ends with the load.
		mu.Lock()
		defer mu.Unlock()
		result.gap.mark()
		result.probeGap.mark()
	})

	return func() loadResult {
		stopSending()
		requests.Wait()
		return result
	}
}
