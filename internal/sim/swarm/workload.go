package swarm

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control"
)

const (
	// Clients work on concurrentServices services at a time, and move to a new name after requestsPerName requests.
	// That keeps each history short enough to check.
	concurrentServices = 4
	requestsPerName    = 60
	// requestTimeout bounds a client's request.
	requestTimeout = 15 * time.Second
)

// workload runs clients that create, read, update and remove services.
type workload struct {
	world   *world
	count   [concurrentServices]atomic.Int64
	paused  atomic.Bool
	stopped chan struct{}
	clients sync.WaitGroup
}

// runClient sends random requests to one host until the workload stops.
func (l *workload) runClient(clientID int, h *host) {
	rng := rand.New(rand.NewPCG(l.world.seed, uint64(clientID)))
	for i := 0; ; i++ {
		select {
		case <-time.After(randomDuration(rng, 20*time.Millisecond, 500*time.Millisecond)):
		case <-l.stopped:
			return
		}

		slot := rng.IntN(concurrentServices)
		roll := rng.IntN(100)
		value := fmt.Sprintf("%d.%d", clientID, i)
		replicas := uint64(rng.IntN(3))
		if l.paused.Load() || h.daemon() == nil {
			continue
		}

		name := l.nextName(slot)
		switch {
		case roll < 30:
			l.inspect(clientID, h, name)
		case roll < 55:
			l.create(clientID, h, name, value, replicas)
		case roll < 88:
			// Read, then update that version, as real clients do.
			spec, version, ok := l.inspect(clientID, h, name)
			if !ok {
				continue
			}

			if roll < 60 {
				select { // give another client the chance to write first
				case <-time.After(randomDuration(rng, 0, 300*time.Millisecond)):
				case <-l.stopped:
					return
				}
			}

			l.update(clientID, h, name, spec, version, value, replicas)
		default:
			l.remove(clientID, h, name)
		}
	}
}

func (l *workload) nextName(slot int) string {
	return fmt.Sprintf("s%d-%d", slot, l.count[slot].Add(1)/requestsPerName)
}

const valueLabel = "value"

func serviceSpec(name, value string, replicas uint64) swarm.ServiceSpec {
	s := swarm.ServiceSpec{}
	s.Name = name
	s.Labels = map[string]string{valueLabel: value}
	s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: image, Args: []string{"sleep"}}
	delay := time.Second
	s.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionAny, Delay: &delay}
	s.Mode.Replicated = &swarm.ReplicatedService{Replicas: &replicas}
	s.EndpointSpec = &swarm.EndpointSpec{
		Mode: swarm.ResolutionModeVIP,
		Ports: []swarm.PortConfig{{
			Protocol:    "tcp",
			TargetPort:  80,
			PublishMode: swarm.PortConfigPublishModeIngress,
		}},
	}

	return s
}

const image = "hello:1@sha256:2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"

// request sends a request and classifies the response. It returns false if the request was definitely not executed.
func (l *workload) request(h *host, method, path string, body any) (response, outcome, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()

	a, err := h.request(ctx, method, path, body)
	if err != nil {
		return a, outcomeUnknown, true
	}

	text := a.message()
	switch {
	case a.status < 300:
		return a, outcomeOK, true
	case a.status == http.StatusNotFound:
		return a, outcomeNotFound, true
	case a.status == http.StatusConflict:
		return a, outcomeExists, true
	case strings.Contains(text, "update out of sequence") && a.status == http.StatusInternalServerError &&
		!strings.Contains(text, ":"):
		return a, outcomeOutOfSequence, true
	case strings.HasPrefix(text, control.NoLeader), text == control.NotManager, text == control.NotInSwarm,
		a.status == http.StatusForbidden:
		l.world.hist.mu.Lock()
		l.world.hist.refused++
		l.world.hist.mu.Unlock()
		return a, outcomeUnknown, false
	}

	return a, outcomeUnknown, true
}

func (l *workload) record(clientID int, h *host, name string, call int64, in input, out output) {
	l.world.hist.end(clientID, h.name, name, call, in, out)
}

func (l *workload) create(clientID int, h *host, name, value string, replicas uint64) {
	call := l.world.hist.begin()
	if _, r, ok := l.request(h, http.MethodPost, "/services/create", serviceSpec(name, value, replicas)); ok {
		l.record(clientID, h, name, call, input{kind: opCreate, value: value}, output{result: r})
	}
}

func (l *workload) inspect(clientID int, h *host, name string) (spec swarm.ServiceSpec, version uint64, ok bool) {
	call := l.world.hist.begin()
	a, r, ok := l.request(h, http.MethodGet, "/services/"+name, nil)
	switch {
	case !ok:
		return spec, 0, false
	case a.stale:
		l.world.hist.mu.Lock()
		l.world.hist.stale++
		l.world.hist.mu.Unlock()
		return spec, 0, false
	case r != outcomeOK:
		l.record(clientID, h, name, call, input{kind: opInspect}, output{result: r})
		return spec, 0, false
	}

	var s swarm.Service
	if err := json.Unmarshal(a.body, &s); err != nil {
		l.world.failf("reading service %s: %v", name, err)
		return spec, 0, false
	}

	value := s.Spec.Labels[valueLabel]
	l.record(clientID, h, name, call, input{kind: opInspect}, output{outcomeOK, value})
	if err := l.world.hist.checkVersion(s.ID, s.Version.Index, value); err != nil {
		l.world.failf("%v", err)
	}

	return s.Spec, s.Version.Index, true
}

func (l *workload) update(
	clientID int,
	h *host,
	name string,
	old swarm.ServiceSpec,
	version uint64,
	value string,
	replicas uint64,
) {
	call := l.world.hist.begin()
	url := fmt.Sprintf("/services/%s/update?version=%d", name, version)
	if _, r, ok := l.request(h, http.MethodPost, url, serviceSpec(name, value, replicas)); ok {
		in := input{kind: opUpdate, value: value, expect: old.Labels[valueLabel]}
		l.record(clientID, h, name, call, in, output{result: r})
	}
}

func (l *workload) remove(clientID int, h *host, name string) {
	call := l.world.hist.begin()
	if _, r, ok := l.request(h, http.MethodDelete, "/services/"+name, nil); ok {
		l.record(clientID, h, name, call, input{kind: opRemove}, output{result: r})
	}
}

// startWorkload starts a client at every host.
func (w *world) startWorkload() *workload {
	l := &workload{world: w, stopped: make(chan struct{})}
	for i, h := range w.hosts {
		l.clients.Go(func() { l.runClient(i+1, h) })
	}

	return l
}

// stop stops the clients and waits for their last responses.
func (l *workload) stop() {
	close(l.stopped)
	l.clients.Wait()
}

// inspectAll reads every service name ever used, through every host.
func (l *workload) inspectAll() {
	for slot := range concurrentServices {
		for n := range l.count[slot].Load()/requestsPerName + 1 {
			for i, h := range l.world.hosts {
				l.inspect(i+1, h, fmt.Sprintf("s%d-%d", slot, n))
			}
		}
	}
}
