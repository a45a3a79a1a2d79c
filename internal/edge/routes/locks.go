package routes

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// withLockedRoutes puts a blocked route directly above each route that would serve a locked address openly. The leader
// refuses such a write where it can, so this is for removals and automatic rollbacks.
func (t Table) withLockedRoutes(snap *store.Snapshot) Table {
	if snap.Count(cluster.KindLocks) == 0 && snap.UpgradeIsFinished() {
		return t
	}

	x, above := NewIndex(t), map[*Entry]Table{}
	for lock := range x.listStoredLocks(snap) {
		for _, w := range x.ListBlockedBypasses(lock) {
			above[w.Route] = append(above[w.Route], x.newLockedEntry(snap, lock, w, len(above[w.Route])))
		}
	}

	var all Table
	for _, e := range t {
		all = append(append(all, above[e]...), e)
	}
	return all
}

// listStoredLocks yields the stored locks that may concern the index's routes.
func (x *Index) listStoredLocks(snap *store.Snapshot) iter.Seq[cluster.Lock] {
	hosts := slices.Sorted(maps.Keys(x.byHost))
	hasAnyHost := slices.Contains(hosts, "") || slices.ContainsFunc(hosts, httproute.IsWildcard)
	records := snap.LocksOnHosts(hosts)
	if hasAnyHost {
		records = store.List[*cluster.Locks](snap)
	}

	return func(yield func(cluster.Lock) bool) {
		seen := map[*cluster.Locks]bool{}
		for record := range slices.Values(slices.AppendSeq(x.ConvertRemovedGuards(snap), records)) {
			if seen[record] {
				continue
			}

			seen[record] = true
			for _, lock := range record.Items {
				mayMatch := hasAnyHost || x.byHost[lock.Host] != nil || lock.Host == "" ||
					httproute.IsWildcard(lock.Host)
				if lock.Rule != "" && mayMatch && !yield(lock) {
					return
				}
			}
		}
	}
}

// ListBlockedBypasses returns the routes that would serve a lock's address without its class, and are no exceptions.
func (x *Index) ListBlockedBypasses(lock cluster.Lock) []Bypass {
	return slices.DeleteFunc(x.ListBypasses(lock.Host, lock.Rule, HasClass(lock.Class)), func(w Bypass) bool {
		return slices.ContainsFunc(lock.Exceptions, func(e cluster.LockException) bool { return w.IsWithin(e.Bypass) })
	})
}

func (x *Index) newLockedEntry(snap *store.Snapshot, lock cluster.Lock, w Bypass, number int) *Entry {
	open := w.Route
	rule := fmt.Sprintf("(%s) && (%s)", lock.Rule, open.Route.Rule)
	if lock.Host != "" {
		rule = fmt.Sprintf("Host(%#q) && %s", lock.Host, rule)
	}
	for _, path := range open.OpenPaths.List() {
		if w.IsOpenPath && httproute.OpenPaths(path).Covers(w.Path) { // the route's other paths have their login
			rule += fmt.Sprintf(" && (Path(%#q) || PathPrefix(%#q))", path, strings.TrimSuffix(path, "/")+"/")
		}
	}
	if _, err := httproute.ParseRule(rule); err != nil { // it has become too long
		rule = open.Route.Rule
	}

	stack := ""
	if s, exists := snap.ServiceByName(open.Service); exists {
		stack = s.Spec.Labels[cluster.LabelStack]
	}

	e := &Entry{Service: open.Service, NeedsNoCertificate: true, IsClosed: true}
	e.Route = httproute.Route{
		Name:    fmt.Sprintf("%s-locked-%d", open.Route.Name, number+1),
		Rule:    rule,
		HTTP:    w.Scheme == "http",
		HTTPS:   w.Scheme == "https",
		Blocked: true,
	}
	e.Router = labels.Router{Rule: w.Address(), Priority: open.Router.Priority, Hosts: x.Rule(rule).Hosts}
	e.Problem = fmt.Sprintf("responds with 503: the address is locked, and its %s is gone: "+
		"deploy that again, or run: %s", lock.Class, shoalapi.FormatUnlockCommand(stack, w.Address()))
	return e
}

// WrittenRule returns the rule for messages, or the address of a locked route, whose rule may quote another stack's.
func (e *Entry) WrittenRule() string {
	if e.IsClosed {
		return e.Router.Rule
	}
	return e.Route.Rule
}

// ConvertRemovedGuards returns the paths that version 0.7.0 keeps closed as locks. The edge obeys them in this form
// until the upgrade is finished, which stores them.
func (x *Index) ConvertRemovedGuards(snap *store.Snapshot) (records []*cluster.Locks) {
	edge, exists := store.Get[*cluster.Edge](snap, cluster.SingletonID)
	if !exists {
		return nil
	}

	for _, g := range edge.RemovedGuards {
		spec := g.Service.Spec(g.Stack)
		record := &cluster.Locks{ID: cluster.LockHolderOf(&spec)}
		for _, e := range FromSpecs(snap, spec) {
			i := slices.IndexFunc(g.Routes, func(r cluster.ClosedRoute) bool { return r.Rule == e.Route.Rule })
			if i >= 0 {
				record.Items = append(record.Items, x.convertClosedRoute(e, g.Routes[i].WiderService)...)
			}
		}
		records = append(records, record)
	}
	return records
}

// convertClosedRoute returns locks that keep only the wider service from the requests of a removed route.
func (x *Index) convertClosedRoute(removed *Entry, widerService string) (locks []cluster.Lock) {
	for _, host := range x.ListHosts(removed) {
		lock := removed.NewLock(host, cluster.LockLogin)
		if !HasClass(cluster.LockLogin)(removed.Checks) && HasClass(cluster.LockNetwork)(removed.Checks) {
			lock.Class = cluster.LockNetwork
		}

		for _, w := range x.ListBlockedBypasses(lock) {
			if w.Route.Service != widerService || w.Route.Route.Rule == lock.Rule {
				lock.Exceptions = append(lock.Exceptions,
					cluster.LockException{Bypass: w.Key(), Service: w.Route.Service})
			}
		}
		locks = append(locks, lock)
	}
	return locks
}

// NewLock returns the lock that a class of check makes of the route on one of its hosts.
func (e *Entry) NewLock(host string, class cluster.LockClass) cluster.Lock {
	return cluster.Lock{
		Class:    class,
		Host:     host,
		Rule:     e.Route.Rule,
		Priority: e.Router.Priority,
		Target:   e.Target(),
		Owner:    e.Service,
		Services: e.Route.Upstream.Services,
	}
}

// Target returns the container's port to which the route leads, or 0 if the image decides.
func (e *Entry) Target() uint32 {
	if e.Route.Upstream.PreferExposed {
		return 0
	}
	return uint32(e.Route.Upstream.Port)
}
