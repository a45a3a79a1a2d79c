package readiness

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/monitor/status"
)

// This file decides which HTTP requests a deploy sends, and to which tasks. A revision fails if a
// route that answered before it gives only errors afterwards. See docs/internals/design/readiness.md.
//
//  1. At the submission, [PlanRouteChecks] picks a request for each route, and a running task of each service.
//  2. That task's node sends the requests at once, and reports those that fail. [DropFailedRoutes] takes them out of
//     the check. The rollout does not wait for that report, so a sound deploy loses no time.
//  3. A new task must answer the rest before it is ready. So must a running task in the rollout's recheck, because a
//     change of another service may have broken it. [listAwaitedRequests] tells the nodes.
//  4. A node marks the finding of a task that keeps failing as overdue, and package rollout fails the revision.

// PlanRouteChecks returns the checks for a rollout that is about to replace the stack's own, if it has one.
func PlanRouteChecks(snap *store.Snapshot, stack *cluster.Stack, r *cluster.Rollout) (checks []*cluster.RouteCheck) {
	services := snap.StackServices(stack.ID)

	// Even the page of a service that is awake could wake the others.
	isAsleep := func(s *cluster.Service) bool { return intent.OfSleep(s).IsAboutSleep() }
	if !r.IsStaged || len(r.Changes) == 0 || slices.ContainsFunc(services, isAsleep) {
		return nil
	}

	for _, s := range services {
		next := &s.Spec
		if c := findChange(r, s.Spec.Name); c != nil {
			next = c.Spec
		}
		if next == nil || !cluster.IsComposeMode(next.Labels) || cluster.IsJob(next) {
			continue
		}

		after := listAll(snap, next, next.Labels)
		if len(after) == 0 {
			continue
		}

		check := &cluster.RouteCheck{Service: s.Spec.Name}
		tasks := slices.SortedFunc(snap.TasksByService(s.ID), status.NewestFirst)
		i := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return status.IsRunning(snap, t) && !t.IsCanary() })

		// If an unfinished revision has stopped the last old task, what that task has answered still counts.
		before := cmp.Or(findCheck(stack, s.Spec.Name), check).After
		if i >= 0 {
			check.OldTask, before = tasks[i].ID, listAll(snap, &s.Spec, next.Labels)
		}

		for _, request := range after {
			if j := indexOf(before, request.Address); j >= 0 && len(check.After) < cluster.MaxCheckedRoutes {
				check.Before, check.After = append(check.Before, before[j]), append(check.After, request)
			}
		}
		if len(check.After) > 0 {
			checks = append(checks, check)
		}
	}
	return checks
}

// listAll returns the requests for a spec's routes and HTTP ports. chosen has the labels of the new revision, which
// also say what to ask of the old task.
func listAll(snap *store.Snapshot, spec *swarm.ServiceSpec, chosen map[string]string) (all []cluster.RouteRequest) {
	path := chosen[cluster.LabelReadyPath]
	if path == cluster.ReadyPathOff {
		return nil
	}
	if snap.Edge() != nil && labels.WantEdge(spec.Labels) {
		all = listRequests(snap, spec, path)
	}

	ports, _ := cluster.ListHTTPPorts(chosen) // validated with the spec
	for _, port := range ports {
		request := cluster.RouteRequest{Address: fmt.Sprint(":", port), Path: cmp.Or(path, "/"), Port: port}
		all = append(all, request)
	}
	return all
}

// listRequests returns a request for each address at which a service's own routes lead to its tasks. chosenPath is the
// path of [cluster.LabelReadyPath], or "".
func listRequests(snap *store.Snapshot, spec *swarm.ServiceSpec, chosenPath string) (requests []cluster.RouteRequest) {
	for _, e := range routes.FromSpecs(snap, *spec) {
		upstream := e.Route.Upstream
		host, path, isFound := findAddress(e.Route.Rule)
		if !isFound || e.Route.Blocked || !slices.Contains(upstream.Services, spec.Name) {
			continue
		}

		request := cluster.RouteRequest{
			Address:        routes.FormatAddress(host, path),
			Host:           strings.Replace(host, "*", "www", 1),
			Path:           cmp.Or(chosenPath, rewritePath(path, e.Route.Middlewares)),
			Port:           upstream.Port,
			PrefersExposed: upstream.PreferExposed,
			Scheme:         upstream.Scheme,
			IsSecure:       e.Route.HTTPS,
		}
		if upstream.ReplaceHost {
			request.Host = ""
		}

		// Over plain HTTP, many programs only redirect, and do not get as far as their page.
		switch i := indexOf(requests, request.Address); {
		case len(request.Path) > cluster.MaxCheckedPath:
		case i < 0:
			requests = append(requests, request)
		case request.IsSecure:
			requests[i] = request
		}
	}
	return requests
}

// findAddress returns the first host and path that a rule is sure to match. The host is "" if the rule names none.
func findAddress(text string) (host, path string, isFound bool) {
	rule, err := httproute.ParseRule(text)
	if err != nil {
		return "", "", false
	}

	for _, host := range append(rule.Hosts, "") {
		for _, path := range append([]string{"/"}, rule.Prefixes...) {
			if len(path) <= cluster.MaxCheckedPath && rule.Covers(host, path, false) {
				return host, path, true
			}
		}
	}
	return "", "", false
}

// rewritePath returns a path as the task gets it from a route's middlewares, and escaped.
func rewritePath(path string, middlewares []httproute.Middleware) string {
	for _, m := range middlewares {
		switch {
		case m.AddPrefix != nil:
			path = m.AddPrefix.Prefix + path
		case m.StripPrefix != nil:
			prefixes := m.StripPrefix.Prefixes
			if i := slices.IndexFunc(prefixes, func(p string) bool { return strings.HasPrefix(path, p) }); i >= 0 {
				path = strings.TrimPrefix(path, prefixes[i])
			}
		case m.ReplacePathRegex != nil:
			if re, err := regexp.Compile(m.ReplacePathRegex.Regex); err == nil {
				path = re.ReplaceAllString(path, m.ReplacePathRegex.Replacement)
			}
		}
		path = "/" + strings.TrimPrefix(path, "/")
	}
	return (&url.URL{Path: path}).EscapedPath()
}

// findBaseline returns the requests that a task is to get before its stack's rollout changes it, or nil. stack may be
// nil.
func findBaseline(stack *cluster.Stack, t *cluster.Task) *cluster.Baseline {
	check := findCheck(stack, t.ServiceName)
	if check == nil || check.OldTask != t.ID || !isGoingForward(stack) || stack.Rollout.Recheck != nil {
		return nil
	}
	return &cluster.Baseline{Rollout: stack.Rollout.BaseIndex, Requests: check.Before}
}

// DropFailedRoutes takes the routes that failed before a rollout out of its checks. It is for the rollout to remember
// that, because the record of the old task may be deleted.
func DropFailedRoutes(snap *store.Snapshot, r *cluster.Rollout) {
	for _, check := range r.RouteChecks {
		t, exists := store.Get[*cluster.Task](snap, check.OldTask)
		if !exists || t.FailedBaseline() == nil || t.FailedBaseline().Rollout != r.BaseIndex {
			continue
		}

		var after []cluster.RouteRequest
		for _, request := range check.After {
			if !slices.Contains(t.FailedBaseline().Indexes, indexOf(check.Before, request.Address)) {
				after = append(after, request)
			}
		}
		check.After = after
	}
}

// listAwaitedRequests returns the requests that a task must answer to become ready, or to pass its recheck. stack may
// be nil.
func listAwaitedRequests(snap *store.Snapshot, stack *cluster.Stack, t *cluster.Task) []cluster.RouteRequest {
	check := findCheck(stack, t.ServiceName)
	isAsked := t.RunningAt.IsZero() || t.Recheck > t.Rechecked
	if check == nil || !isAsked || !isJudged(snap, stack, t) {
		return nil
	}
	return check.After
}

// isJudged reports whether a task stands for the revision of the stack's rollout. One that brings the earlier revision
// back does not: nothing would be gained by keeping it from its visitors.
func isJudged(snap *store.Snapshot, stack *cluster.Stack, t *cluster.Task) bool {
	c := findChange(stack.Rollout, t.ServiceName)
	if c == nil {
		return isGoingForward(stack)
	}
	if !ReplacesTasks(c) {
		return isGoingForward(stack) && c.Progress == cluster.ChangeMade
	}

	// The task of a revision that this one has superseded counts too, or it would get the visitors meanwhile.
	isNew := func(t *cluster.Task) bool {
		return !cluster.SameTemplateButForRestarts(&swarm.ServiceSpec{TaskTemplate: t.Spec}, c.Before)
	}
	if stack.IsRollingOut() || !isNew(t) {
		return isNew(t)
	}

	// A failed release that stays must not replace the old tasks. Without those, its other pages are better than none.
	for other := range snap.TasksByService(t.ServiceID) {
		if status.IsRunning(snap, other) && !isNew(other) {
			return true
		}
	}
	return false
}

// ReplacesTasks reports whether a change gives an existing service tasks with another template.
func ReplacesTasks(c *cluster.ServiceChange) bool {
	return c.Before != nil && c.Spec != nil && !cluster.SameTemplateButForRestarts(c.Before, c.Spec)
}

func isGoingForward(stack *cluster.Stack) bool {
	return stack.IsRollingOut() && len(stack.Rollout.Undo) == 0
}

func findCheck(stack *cluster.Stack, service string) *cluster.RouteCheck {
	if stack == nil || stack.Rollout == nil {
		return nil
	}

	for _, check := range stack.Rollout.RouteChecks {
		if check.Service == service {
			return check
		}
	}
	return nil
}

func findChange(r *cluster.Rollout, service string) *cluster.ServiceChange {
	for _, c := range r.Changes {
		if c.Name == service {
			return c
		}
	}
	return nil
}

func indexOf(requests []cluster.RouteRequest, address string) int {
	return slices.IndexFunc(requests, func(r cluster.RouteRequest) bool { return r.Address == address })
}
