package agent

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// This file sends a task the requests by which a deploy checks its routes. Package readiness chooses them.

const (
	// A route is judged only if it has answered within baselineTimeout before. answerTimeout is much longer, so that a
	// page which is slow on a cold start passes.
	baselineTimeout = 5 * time.Second
	answerTimeout   = 30 * time.Second

	// errorPatience is how long a route may give status 500. The rollback is then over before the visitors that wait
	// for a single replica are refused. Other failures are also those of a start, and get as long as that.
	errorPatience = 15 * time.Second

	// The pause between two attempts grows within these bounds. Many programs send a mail for each error.
	minRoutePause = 500 * time.Millisecond
	maxRoutePause = 5 * time.Second

	maxAnswerHeaderBytes = 1 << 20
)

// routeState is what a [monitor] knows about its task's answers.
type routeState struct {
	baseline uint64 // the last [cluster.Baseline.Rollout] seen

	// The remaining fields belong to one wait: that of the start, or that of a recheck.
	recheck   uint32
	requests  []cluster.RouteRequest
	attempt   chan []int // delivers a status for each request; nil unless one is running
	hasPassed bool
	failure   *cluster.Finding // of the latest attempt

	nextAttemptAt time.Time
	failingSince  time.Time
	erringSince   time.Time // zero unless the latest attempts have all had status 500
}

// checkRoutes returns nil once the task has answered its routes since its start or its latest recheck, and until then
// why not. It sends the requests in the background.
func (m *monitor) checkRoutes(ctx context.Context, t *cluster.Task) *cluster.Finding {
	s, requests := &m.routes, cmp.Or(t.Readiness, &cluster.Readiness{}).Requests
	if s.recheck != t.Recheck || !slices.Equal(s.requests, requests) {
		*s = routeState{baseline: s.baseline, recheck: t.Recheck, requests: requests}
	}
	if s.hasPassed || len(requests) == 0 || m.runner.agent.cfg.DialTask == nil {
		return nil
	}

	if wait := time.Until(s.nextAttemptAt); wait > 0 {
		m.checkAgainIn(wait)
	} else if s.attempt == nil {
		done := make(chan []int, 1)
		s.attempt = done
		m.helpers.Go(func() { done <- m.sendAll(ctx, t, requests, answerTimeout) })
	}

	return new(*cmp.Or(s.failure, explainStatus(requests[0], 0)))
}

// finishAttempt takes the statuses of an attempt of checkRoutes.
func (m *monitor) finishAttempt(statuses []int) {
	s, now := &m.routes, time.Now()
	i := slices.IndexFunc(statuses, isFailure)
	s.attempt, s.failure, s.hasPassed = nil, nil, i < 0
	if s.hasPassed {
		return
	}

	s.failingSince, s.erringSince = cmp.Or(s.failingSince, now), cmp.Or(s.erringSince, now)
	if statuses[i] != http.StatusInternalServerError {
		s.erringSince = time.Time{}
	}

	failingFor := now.Sub(s.failingSince)
	pause := min(max(failingFor/2, minRoutePause), maxRoutePause)
	s.nextAttemptAt = now.Add(max(pause, failingFor/20)) // a failed release may stay for days
	s.failure = explainStatus(s.requests[i], statuses[i])

	readiness := cmp.Or(m.runner.currentTask().Readiness, &cluster.Readiness{})
	switch {
	case readiness.Timeout > 0:
		s.failure.IsOverdue = failingFor >= readiness.Timeout
	case !s.erringSince.IsZero() && now.Sub(s.erringSince) >= errorPatience:
		s.failure.IsOverdue = true
	case s.recheck > 0: // a task that runs has no deadline for its start
		s.failure.IsOverdue = failingFor >= cluster.PortPatience
	}
}

// takeBaseline sends the requests of a [cluster.Baseline] once, and reports those that fail.
func (m *monitor) takeBaseline(ctx context.Context, t *cluster.Task) {
	baseline := cmp.Or(t.Readiness, &cluster.Readiness{}).Baseline
	if baseline == nil || baseline.Rollout == m.routes.baseline || m.runner.agent.cfg.DialTask == nil {
		return
	}

	m.routes.baseline = baseline.Rollout
	m.helpers.Go(func() {
		// The task's stop waits for the answers, or a route that has hung all along would be blamed on the revision.
		failed := &cluster.FailedBaseline{Rollout: baseline.Rollout}
		for i, status := range m.sendAll(context.WithoutCancel(ctx), t, baseline.Requests, baselineTimeout) {
			if isFailure(status) {
				failed.Indexes = append(failed.Indexes, i)
			}
		}
		if len(failed.Indexes) > 0 {
			m.runner.reportBaseline(failed)
		}
	})
}

func (r *runner) reportBaseline(failed *cluster.FailedBaseline) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.diagnosis.baseline = failed
	r.queueDiagnosisLocked(0)
}

// sendAll sends the requests side by side, and returns the result of send for each.
func (m *monitor) sendAll(ctx context.Context, t *cluster.Task, all []cluster.RouteRequest, limit time.Duration) []int {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	statuses := make([]int, len(all))
	var senders sync.WaitGroup
	for i, request := range all {
		port := cluster.RoutedPort{Port: request.Port, PrefersExposed: request.PrefersExposed}.PortOf(t)
		addr := netip.AddrPortFrom(containerAddr(t, m.info), port)
		senders.Go(func() { statuses[i] = m.runner.send(ctx, addr, request) })
	}

	senders.Wait()
	return statuses
}

// send returns the status with which the container answers a request, or 0 if it does not. It follows no redirect. A
// 503 with Retry-After is deliberate, as in a program's own maintenance mode, and counts as 200.
func (r *runner) send(ctx context.Context, addr netip.AddrPort, route cluster.RouteRequest) (status int) {
	scheme, visitorScheme := "http", "http"
	if route.Scheme == "https" {
		scheme = "https"
	}
	if route.IsSecure {
		visitorScheme = "https"
	}

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+"://"+addr.String()+route.Path, nil)
	if err != nil {
		return 0
	}

	request.Host = cmp.Or(route.Host, request.Host)
	request.Header = http.Header{
		"Accept":            {"text/html,*/*"},
		"User-Agent":        {"shoal-route-check"},
		"X-Forwarded-For":   {"127.0.0.1"},
		"X-Forwarded-Host":  {request.Host},
		"X-Forwarded-Proto": {visitorScheme},
		"X-Real-Ip":         {"127.0.0.1"},
	}

	transport := &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			conn, err := r.agent.cfg.DialTask(ctx, addr) // the transport's own context would outlast the monitor
			if err == nil {
				r.ownConnections.Add(1)
			}
			return conn, err
		},
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true}, // as at the edge: the address is the task's
		Protocols:              new(http.Protocols),
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: maxAnswerHeaderBytes,
	}
	transport.Protocols.SetHTTP1(route.Scheme != "h2c")
	transport.Protocols.SetUnencryptedHTTP2(route.Scheme == "h2c")
	defer transport.CloseIdleConnections()

	response, err := transport.RoundTrip(request)
	if err != nil {
		r.log.Debug("a route does not answer", "address", route.Address, "error", err)
		return 0
	}
	defer response.Body.Close()

	if response.StatusCode == http.StatusServiceUnavailable && response.Header.Get("Retry-After") != "" {
		return http.StatusOK
	}
	return response.StatusCode
}

func isFailure(status int) bool { return status == 0 || status >= http.StatusInternalServerError }

// explainStatus returns the finding for a request that has failed. It quotes nothing of the response, which every user
// could then read.
func explainStatus(request cluster.RouteRequest, status int) *cluster.Finding {
	const label = " (" + cluster.LabelReadyPath + " chooses another path, or off)"
	if status == 0 {
		return newFinding(cluster.FindingRoute, "does not answer GET %s%s"+label, request.Host, request.Path)
	}
	return newFinding(cluster.FindingRoute, "answers GET %s%s with status %d"+label, request.Host, request.Path, status)
}
