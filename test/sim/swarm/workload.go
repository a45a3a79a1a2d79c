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
func (wl *workload) runClient(clientID int, h *host) {
	rng := rand.New(rand.NewPCG(wl.world.seed, uint64(clientID)))
	for i := 0; ; i++ {
		select {
		case <-time.After(randomDuration(rng, 20*time.Millisecond, 500*time.Millisecond)):
		case <-wl.stopped:
			return
		}

		slot := rng.IntN(concurrentServices)
		roll := rng.IntN(100)
		value := fmt.Sprintf("%d.%d", clientID, i)
		replicas := uint64(rng.IntN(3))
		if wl.paused.Load() || h.daemon() == nil {
			continue
		}

		name := wl.nextName(slot)
		switch {
		case roll < 30:
			wl.inspect(clientID, h, name)
		case roll < 55:
			wl.create(clientID, h, name, value, replicas)
		case roll < 88:
			// Read, then update that version, as real clients do.
			spec, version, ok := wl.inspect(clientID, h, name)
			if !ok {
				continue
			}

			if roll < 60 {
				select { // give another client the chance to write first
				case <-time.After(randomDuration(rng, 0, 300*time.Millisecond)):
				case <-wl.stopped:
					return
				}
			}

			wl.update(clientID, h, name, spec, version, value, replicas)
		default:
			wl.remove(clientID, h, name)
		}
	}
}

func (wl *workload) nextName(slot int) string {
	return fmt.Sprintf("s%d-%d", slot, wl.count[slot].Add(1)/requestsPerName)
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
func (wl *workload) request(h *host, method, path string, body any) (response, outcome, bool) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()

	resp, err := h.request(ctx, method, path, body)
	if err != nil {
		return resp, outcomeUnknown, true
	}

	text := resp.message()
	switch {
	case resp.status < 300:
		return resp, outcomeOK, true
	case resp.status == http.StatusNotFound:
		return resp, outcomeNotFound, true
	case resp.status == http.StatusConflict:
		return resp, outcomeExists, true
	case strings.Contains(text, "update out of sequence") && resp.status == http.StatusInternalServerError &&
		!strings.Contains(text, ":"):
		return resp, outcomeOutOfSequence, true
	case strings.HasPrefix(text, control.NoLeader), text == control.NotManager, text == control.NotInSwarm,
		resp.status == http.StatusForbidden:
		wl.world.hist.mu.Lock()
		wl.world.hist.refused++
		wl.world.hist.mu.Unlock()
		return resp, outcomeUnknown, false
	}

	return resp, outcomeUnknown, true
}

func (wl *workload) record(clientID int, h *host, name string, call int64, in input, out output) {
	wl.world.hist.end(clientID, h.name, name, call, in, out)
}

func (wl *workload) create(clientID int, h *host, name, value string, replicas uint64) {
	call := wl.world.hist.begin()
	if _, r, ok := wl.request(h, http.MethodPost, "/services/create", serviceSpec(name, value, replicas)); ok {
		wl.record(clientID, h, name, call, input{kind: opCreate, value: value}, output{result: r})
	}
}

func (wl *workload) inspect(clientID int, h *host, name string) (spec swarm.ServiceSpec, version uint64, ok bool) {
	call := wl.world.hist.begin()
	resp, r, ok := wl.request(h, http.MethodGet, "/services/"+name, nil)
	switch {
	case !ok:
		return spec, 0, false
	case resp.stale:
		wl.world.hist.mu.Lock()
		wl.world.hist.stale++
		wl.world.hist.mu.Unlock()
		return spec, 0, false
	case r != outcomeOK:
		wl.record(clientID, h, name, call, input{kind: opInspect}, output{result: r})
		return spec, 0, false
	}

	var s swarm.Service
	if err := json.Unmarshal(resp.body, &s); err != nil {
		wl.world.failf("reading service %s: %v", name, err)
		return spec, 0, false
	}

	value := s.Spec.Labels[valueLabel]
	wl.record(clientID, h, name, call, input{kind: opInspect}, output{outcomeOK, value})
	if err := wl.world.hist.checkVersion(s.ID, s.Version.Index, value); err != nil {
		wl.world.failf("%v", err)
	}

	return s.Spec, s.Version.Index, true
}

func (wl *workload) update(
	clientID int,
	h *host,
	name string,
	old swarm.ServiceSpec,
	version uint64,
	value string,
	replicas uint64,
) {
	call := wl.world.hist.begin()
	url := fmt.Sprintf("/services/%s/update?version=%d", name, version)
	if _, r, ok := wl.request(h, http.MethodPost, url, serviceSpec(name, value, replicas)); ok {
		in := input{kind: opUpdate, value: value, expect: old.Labels[valueLabel]}
		wl.record(clientID, h, name, call, in, output{result: r})
	}
}

func (wl *workload) remove(clientID int, h *host, name string) {
	call := wl.world.hist.begin()
	if _, r, ok := wl.request(h, http.MethodDelete, "/services/"+name, nil); ok {
		wl.record(clientID, h, name, call, input{kind: opRemove}, output{result: r})
	}
}

// startWorkload starts a client at every host.
func (w *world) startWorkload() *workload {
	wl := &workload{world: w, stopped: make(chan struct{})}
	for i, h := range w.hosts {
		wl.clients.Go(func() { wl.runClient(i+1, h) })
	}

	return wl
}

// stop stops the clients and waits for their last responses.
func (wl *workload) stop() {
	close(wl.stopped)
	wl.clients.Wait()
}

// inspectAll reads every service name ever used, through every host.
func (wl *workload) inspectAll() {
	for slot := range concurrentServices {
		for n := range wl.count[slot].Load()/requestsPerName + 1 {
			for i, h := range wl.world.hosts {
				wl.inspect(i+1, h, fmt.Sprintf("s%d-%d", slot, n))
			}
		}
	}
}
