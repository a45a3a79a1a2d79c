// Package tagcheck is the leader's job for services that follow their image's tag. It asks registries for the tags'
// digests when checks are due, and has package control act on the answers.
//
// Checks are due at times that follow from the labels and the swarm's age alone. So the services of a tag share one
// request and change together, and a check that finds nothing writes nothing.
package tagcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	// lookBack is how far a new leader repeats checks, since one may have been due while there was no leader.
	lookBack = 10 * time.Minute
	// A failing check is repeated after as long as it has been failing, within these bounds.
	minRetryDelay = 30 * time.Second
	maxRetryDelay = 15 * time.Minute
	// maxRetryAfter bounds the wait that a registry may ask for.
	maxRetryAfter = 24 * time.Hour
	// maxRegistries is how many registries are asked at a time. Each gets one request after another.
	maxRegistries = 8
)

// Tags is the part of package control that a [Checker] uses.
type Tags interface {
	// TagQuery returns a text that is equal for services whose tags have the same answer: the same tag and logins.
	TagQuery(snap *store.Snapshot, s *cluster.Service, tag string) string
	// LookUpTag returns the digest of a service's tag.
	LookUpTag(ctx context.Context, snap *store.Snapshot, s *cluster.Service, tag string) (string, error)
	// ChooseDigest returns the digest that the service has, or has last rolled back, if its nodes would run the same
	// with the one that was found. Otherwise it returns that one, or an error if none of them can run it.
	ChooseDigest(ctx context.Context, snap *store.Snapshot, s *cluster.Service, found string) (string, error)
}

// Updates acts on the results of checks.
type Updates interface {
	// FollowTags acts on what a round has found for one stack, or for one service that is in none.
	FollowTags(ctx context.Context, found []Finding) error
	// NoteTagFailure records why a check has failed.
	NoteTagFailure(ctx context.Context, s *cluster.Service, failure error) error
}

// Finding is the digest of a service's tag.
type Finding struct {
	Service *cluster.Service
	Digest  string
}

// Checker runs the checks of one term.
type Checker struct {
	Store   *store.Store
	Tags    Tags
	Updates Updates
	Log     *slog.Logger

	followers map[string]*follower // by service ID
}

// follower is a service that follows its tag.
type follower struct {
	askedAt time.Time // when a check last got as far as the registry
	found   Finding   // by the present round
	check   *cluster.TagCheck
	times   string    // the label from which due follows
	due     time.Time // zero if the schedule never fires
}

// Run checks tags until ctx is done. Without a follower it has no timer.
func (c *Checker) Run(ctx context.Context) {
	watcher, snap := c.Store.Watch()
	defer watcher.Close()

	c.findFollowers(snap)
	for ctx.Err() == nil {
		var due <-chan time.Time
		if at := c.nextDue(); !at.IsZero() {
			due = time.After(min(at.Sub(c.Store.Now()), maxRetryDelay)) // the swarm's time may jump
		}

		c.awaitChange(ctx, watcher, due)
		c.checkDue(ctx)
	}
}

func (c *Checker) findFollowers(snap *store.Snapshot) {
	c.followers = map[string]*follower{}
	now := c.Store.Now()
	for s := range store.List[*cluster.Service](snap) {
		after := now.Add(-lookBack)
		if s.CreatedAt.After(after) {
			after = s.CreatedAt
		}
		c.track(s, after)
	}
}

// track adds, changes or removes the follower for a service, and reports whether there is or was one. A new one is due
// at its first time after the given one, or at once if its checks are failing.
func (c *Checker) track(s *cluster.Service, after time.Time) bool {
	old, wasFollower := c.followers[s.ID]
	check, err := cluster.TagCheckOf(&s.Spec)
	if check == nil || err != nil { // an older version has stored such labels unread
		delete(c.followers, s.ID)
		return wasFollower
	}

	f := &follower{check: check, times: s.Spec.Labels[cluster.LabelImageCheck]}
	switch {
	case wasFollower && old.times == f.times:
		f.due, f.askedAt = old.due, old.askedAt
	case s.TagStatus().Failure != "":
		f.due = after
	default:
		f.due = c.nextTime(check, after)
	}

	c.followers[s.ID] = f
	return true
}

func (c *Checker) nextTime(check *cluster.TagCheck, after time.Time) time.Time {
	return check.Next(c.Store.Snapshot().Swarm().CreatedAt, after)
}

func (c *Checker) nextDue() (first time.Time) {
	for _, f := range c.followers {
		if !f.due.IsZero() && (first.IsZero() || f.due.Before(first)) {
			first = f.due
		}
	}
	return first
}

// awaitChange returns when a follower has changed, due fires, or ctx is done.
func (c *Checker) awaitChange(ctx context.Context, watcher *store.Watcher, due <-chan time.Time) {
	for changed := false; !changed; {
		select {
		case <-ctx.Done():
			return
		case <-due:
			return
		case <-watcher.Ready():
			events, _ := watcher.Take()
			for _, e := range events {
				changed = c.apply(e) || changed
			}
		}
	}
}

// apply reports whether an event concerns a follower.
func (c *Checker) apply(e store.Event) bool {
	switch {
	case e.Reset:
		c.findFollowers(c.Store.Snapshot())
		return true
	case e.Kind != cluster.KindService:
		return false
	case e.New == nil:
		delete(c.followers, e.ID)
		return false
	}

	return c.track(e.New.(*cluster.Service), c.Store.Now())
}

// checkDue runs the checks that are due, and sets their next times.
func (c *Checker) checkDue(ctx context.Context) {
	now := c.Store.Now()
	byRegistry := map[string][]string{}
	for id, f := range c.followers {
		if !f.due.IsZero() && !f.due.After(now) {
			registry := cluster.Registry(f.check.Tag)
			byRegistry[registry] = append(byRegistry[registry], id)
		}
	}

	var asking errgroup.Group
	asking.SetLimit(maxRegistries)
	for ids := range maps.Values(byRegistry) {
		// Those that a round has not reached begin the next one.
		slices.SortFunc(ids, func(a, b string) int {
			return cmp.Or(c.followers[a].askedAt.Compare(c.followers[b].askedAt), cmp.Compare(a, b))
		})
		asking.Go(func() error {
			c.checkRegistry(ctx, ids)
			return nil
		})
	}
	_ = asking.Wait() // none returns an error
	c.followFindings(ctx)
}

// followFindings acts on the round's answers. A stack gets all its own together, since their order matters.
func (c *Checker) followFindings(ctx context.Context) {
	groups := map[string][]Finding{}
	for _, id := range slices.Sorted(maps.Keys(c.followers)) {
		if f := c.followers[id]; f.found.Service != nil {
			key := cmp.Or(f.found.Service.Spec.Labels[cluster.LabelStack], " "+id)
			groups[key], f.found = append(groups[key], f.found), Finding{}
		}
	}

	for _, key := range slices.Sorted(maps.Keys(groups)) {
		err := c.Updates.FollowTags(ctx, groups[key])
		for _, f := range groups[key] {
			c.noteFailure(ctx, f.Service, err)
		}
	}
}

// noteFailure records the error of a service's check, unless it is nil, and sets the time of the next try.
func (c *Checker) noteFailure(ctx context.Context, s *cluster.Service, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}

	c.followers[s.ID].due = c.Store.Now().Add(retryDelay(s.TagStatus(), err, c.Store.Now()))
	if err := c.Updates.NoteTagFailure(ctx, s, err); err != nil {
		c.Log.Warn("failed to record a failed check of a tag", "service", s.Spec.Name, "error", err)
	}
}

// checkRegistry runs the checks of services whose tags are in one registry.
func (c *Checker) checkRegistry(ctx context.Context, serviceIDs []string) {
	r := round{
		tags:    c.Tags,
		answers: map[string]answer{},
		limits:  map[[2]string]error{},
		slow:    map[string]bool{},
	}
	for _, id := range serviceIDs {
		f := c.followers[id]
		f.due = c.nextTime(f.check, c.Store.Now())

		snap := c.Store.Snapshot()
		s, ok := store.Get[*cluster.Service](snap, id)
		if !ok || ctx.Err() != nil {
			continue
		}

		c.noteFailure(ctx, s, r.check(ctx, snap, s, f))
	}
}

// A registry is not asked again in a round once maxSlowRepositories have each taken slowFailure to fail.
const (
	maxSlowRepositories = 2
	slowFailure         = 2 * time.Second
)

// rateLimit is the error for the status 429. It names only the registry.
type rateLimit interface {
	error
	RetryAfter() time.Duration
}

type answer struct {
	digest string
	err    error
}

// round holds what one registry has said to the checks that were due together. They are of many stacks, so a failure's
// text goes only to those that would have asked the same.
type round struct {
	tags    Tags
	answers map[string]answer   // by [Tags.TagQuery]
	limits  map[[2]string]error // rate limits, by the logins that have met them
	slow    map[string]bool     // the repositories that were slow to fail
}

func (r *round) check(ctx context.Context, snap *store.Snapshot, s *cluster.Service, f *follower) error {
	check, err := cluster.TagCheckOf(&s.Spec)
	if check == nil || err != nil {
		return nil // it has just stopped following
	}

	own, ofSwarm := snap.EncodedLogins(s.ID, check.Tag)
	query, logins := r.tags.TagQuery(snap, s, check.Tag), [2]string{own, ofSwarm}
	a, isAnswered := r.answers[query]
	switch {
	case isAnswered:
	case r.limits[logins] != nil:
		return r.limits[logins]
	case len(r.slow) >= maxSlowRepositories:
		return fmt.Errorf("the registry %s does not answer in time", cluster.Registry(check.Tag))
	default:
		a = r.ask(ctx, snap, s, check.Tag)
		r.answers[query] = a
	}

	if a.err == nil {
		a.digest, a.err = r.tags.ChooseDigest(ctx, snap, s, a.digest)
	}

	f.askedAt = time.Now()
	if limit, ok := errors.AsType[rateLimit](a.err); ok {
		r.limits[logins] = limit
	}
	if a.err != nil {
		return a.err
	}
	f.found = Finding{s, a.digest}
	return nil
}

func (r *round) ask(ctx context.Context, snap *store.Snapshot, s *cluster.Service, tag string) answer {
	began := time.Now()
	digest, err := r.tags.LookUpTag(ctx, snap, s, tag)

	isRefusal := errdefs.IsNotFound(err) || errdefs.IsUnauthorized(err) || errdefs.IsPermissionDenied(err)
	if err != nil && !isRefusal && time.Since(began) >= slowFailure {
		r.slow[cluster.Repository(tag)] = true
	}
	return answer{digest, err}
}

// retryDelay returns the wait after a failed check of a service that had the given status.
func retryDelay(status cluster.TagStatus, failure error, now time.Time) time.Duration {
	delay := minRetryDelay
	if status.Failure != "" {
		delay = min(max(now.Sub(status.FailingSince), minRetryDelay), maxRetryDelay)
	}

	if busy, ok := errors.AsType[rateLimit](failure); ok {
		delay = max(delay, min(busy.RetryAfter(), maxRetryAfter))
	}
	return delay
}
