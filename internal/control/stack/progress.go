package stack

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// progressTick is how soon a wait notices a verdict that changes with time alone, as when a monitor period ends.
	progressTick = 500 * time.Millisecond
	// progressPause is the least time between two inspections, since any write in the swarm wakes a wait.
	progressPause = 50 * time.Millisecond
	// digestSize is in bytes. A request lists one digest for each service.
	digestSize = 6
)

// StackProgress waits until a stack differs from the known parts; see [shoalapi.PathStackProgress].
func (c *Controller) StackProgress(ctx context.Context, name string, known []string) (*shoalapi.StackProgress, error) {
	m, err := c.control.ActiveManager()
	if err != nil {
		return nil, err
	}

	deadline := time.Now().Add(shoalapi.ProgressWait)
	for {
		began, index := time.Now(), m.Store.Index()
		parts, err := c.listProgressParts(ctx, name)
		if err != nil {
			return nil, err
		}

		progress, hasChanged := subtractKnown(parts, known)
		if hasChanged || !time.Now().Before(deadline) {
			return progress, nil
		}

		// A large stack is inspected for a quarter of the time at most.
		if err := wait.Sleep(ctx, min(max(progressPause, 3*time.Since(began)), time.Until(deadline))); err != nil {
			return nil, err
		}

		tick, cancel := context.WithTimeout(ctx, min(progressTick, time.Until(deadline)))
		_ = m.Store.WaitIndex(tick, index+1) // without a write, it is time to look again
		cancel()
	}
}

// listProgressParts returns what the person in ctx sees of a stack, its services and their tasks.
func (c *Controller) listProgressParts(ctx context.Context, name string) ([]shoalapi.ProgressPart, error) {
	stack, err := c.Stack(ctx, name, true)
	if err != nil {
		return nil, err
	}

	ofStack := map[string][]string{"label": {cluster.LabelStack + "=" + name}}
	list, err := c.control.Services(ctx, ofStack, true)
	if err != nil {
		return nil, err
	}

	services, upToDate := map[string]*swarm.Service{}, map[string][]string{"_up-to-date": {"true"}}
	for i, s := range list {
		services[s.Spec.Name] = &list[i]
		upToDate["service"] = append(upToDate["service"], s.ID)
	}

	tasks := map[string][]swarm.Task{}
	if len(list) > 0 { // without a filter, all tasks would be listed
		all, err := c.control.Tasks(ctx, upToDate)
		if err != nil {
			return nil, err
		}
		for _, t := range all {
			tasks[t.ServiceID] = append(tasks[t.ServiceID], t)
		}
	}

	parts := []shoalapi.ProgressPart{{Stack: stack}}
	for _, s := range stack.Services {
		parts = append(parts, shoalapi.ProgressPart{State: &s, Service: services[s.Name], Tasks: tasks[s.ID]})
	}
	stack.Services = nil

	for i := range parts {
		parts[i].Digest, err = digestPart(parts[i])
		if err != nil {
			return nil, err
		}
	}
	return parts, nil
}

// digestPart returns [shoalapi.ProgressPart.Digest].
func digestPart(part shoalapi.ProgressPart) (string, error) {
	if hasOutage(part) { // its durations change all the time, and would end every wait at once
		state := *part.State
		state.Outage = &shoalapi.Outage{Patience: min(state.Outage.Patience, 1)}
		part.State = &state
	}

	data, err := json.Marshal(part)
	sum := sha256.Sum256(data)
	return base64.RawURLEncoding.EncodeToString(sum[:digestSize]), err
}

func hasOutage(part shoalapi.ProgressPart) bool { return part.State != nil && part.State.Outage != nil }

// subtractKnown returns what a client with the known digests lacks, and whether any digest differs.
func subtractKnown(parts []shoalapi.ProgressPart, known []string) (_ *shoalapi.StackProgress, hasChanged bool) {
	outdated := map[string]bool{}
	for _, digest := range known {
		outdated[digest] = true
	}

	var progress shoalapi.StackProgress
	for _, part := range parts {
		isNew := !outdated[part.Digest]
		if isNew || hasOutage(part) {
			progress.Parts = append(progress.Parts, part)
		}
		hasChanged = hasChanged || isNew
		delete(outdated, part.Digest)
	}

	progress.Outdated = slices.Sorted(maps.Keys(outdated))
	return &progress, hasChanged || len(outdated) > 0
}
