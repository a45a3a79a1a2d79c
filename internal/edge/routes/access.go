package routes

import (
	"cmp"
	"crypto/sha1"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
)

// addPreviewLogin puts a preview's password before a route if its owner needs one, or a service behind it does. It
// comes ahead of all that the labels ask for, and the tasks never see it. [resolver.addSignIn] adds the team's sign-in.
func (r *resolver) addPreviewLogin(route *httproute.Route, owner *cluster.Service) {
	p := r.snap.PreviewOf(owner)
	if p == nil {
		return
	}

	route.Preview = httproute.Preview{Stack: p.ID, HostSuffix: p.HostSuffix()}
	login := r.snap.PreviewLoginOf(&owner.Spec)
	for _, name := range route.Upstream.Services {
		if s, ok := r.snap.ServiceByName(name); ok {
			login = cmp.Or(login, r.snap.PreviewLoginOf(&s.Spec))
		}
	}

	auth := &httproute.BasicAuth{Realm: "previews of " + p.Parent, RemoveHeader: true}
	switch login {
	case cluster.PreviewAccounts:
		auth.Users = r.snap.PreviewRules(p.Parent).Logins
	case cluster.PreviewPassword:
		// The password is random, so it needs neither a salt nor a slow hash. Every manager derives the same line.
		hash := sha1.Sum([]byte(p.Password()))
		auth.Users = []string{cluster.PreviewUser + ":{SHA}" + base64.StdEncoding.EncodeToString(hash[:])}
	default:
		return
	}

	route.Middlewares = append(route.Middlewares, httproute.Middleware{BasicAuth: auth})
	route.Preview.CookieKey = p.Mark
}

// addSignIn puts the team's sign-in before a route if its owner asks for that, or a service behind it does. So no other
// service's router leads around a sign-in.
func (r *resolver) addSignIn(e *Entry) error {
	access := &e.Route.Access
	for _, name := range append([]string{e.Service}, e.Route.Upstream.Services...) {
		s, ok := r.findService(name)
		if !ok || !r.snap.RequiresSignIn(s) {
			continue
		}

		_, stack := s.Subject()
		if access.SignIn && access.Stack != stack {
			return errors.New("it leads to the sign-ins of two stacks: give each its own route")
		}

		open, origins := r.findExceptions(s)
		if access.SignIn { // one service's labels must not open another service
			open, origins = access.Open.Intersect(open), access.Origins.Intersect(origins)
		}
		access.SignIn, access.Stack = true, stack
		access.Open, access.Origins = open, origins
	}

	// The task would get a path that the label does not list, as /admin for /hooks/admin.
	if e.Route.RewritesPath() {
		access.Open = ""
	}

	switch {
	case !access.SignIn:
		return nil
	case r.snap.Console() == nil:
		return errors.New("its sign-in needs the team's console: run 'shoal console serve'")
	case !e.Router.OnlyHosts: // the console returns a code only to a host name that it knows
		return fmt.Errorf("the label %s needs a rule with Host()", cluster.LabelSignIn)
	case (access.Open != "" || access.Origins != "") && !r.fits(access):
		return errTooLarge
	}
	return nil
}

// findExceptions returns the exceptions to a service's sign-in. The sign-in of previews has none, since any branch can
// change the labels.
func (r *resolver) findExceptions(s *cluster.Service) (httproute.OpenPaths, httproute.Origins) {
	if r.snap.PreviewLoginOf(&s.Spec) == cluster.PreviewSignIn {
		return "", ""
	}
	return cluster.SignInExceptionsOf(s.Spec.Labels)
}

// assignMaintenance marks the routes of the stacks that are in maintenance. Where several stacks share a route, the
// others get its requests.
func (t Table) assignMaintenance(snap *store.Snapshot) {
	if snap.Count(cluster.KindMaintenance) == 0 {
		return
	}

	findMaintenance := func(service string) string {
		if s, ok := snap.ServiceByName(service); ok && snap.Maintenance(s.Spec.Labels[cluster.LabelStack]) != nil {
			return s.Spec.Labels[cluster.LabelStack]
		}
		return ""
	}
	isInMaintenance := func(service string) bool { return findMaintenance(service) != "" }

	for _, e := range t {
		services := e.Route.Upstream.Services
		serving := slices.DeleteFunc(slices.Clone(services), isInMaintenance)
		switch {
		case e.Route.Blocked:
		case isInMaintenance(e.Service) && !slices.Contains(services, e.Service):
			e.Route.Access.Maintenance = findMaintenance(e.Service)
		case len(serving) == len(services):
		case len(serving) > 0:
			e.Route.Upstream.Services = serving
		default:
			e.Route.Access.Maintenance = findMaintenance(services[0])
		}
	}
}

// ListAccess returns the access of each route that names the host and has one.
func (t Table) ListAccess(host string) (all []httproute.Access) {
	for _, e := range t {
		if e.Route.Access == (httproute.Access{}) {
			continue
		}

		// The router's hosts include those that only its certificate names.
		rule, _ := httproute.ParseRule(e.Route.Rule) // a route with an access has a valid rule
		if slices.Contains(rule.Hosts, host) || slices.Contains(rule.Hosts, httproute.WildcardFor(host)) {
			all = append(all, e.Route.Access)
		}
	}
	return all
}

// addAccess gives c, which has its routes and services, what their access needs, except for the visitors.
func addAccess(c *httproute.Config, snap *store.Snapshot) {
	for i, r := range c.Routes {
		if r.Access == (httproute.Access{}) {
			continue
		}

		c.Routes[i].Blocked = true // for older edges
		if console := snap.Console(); console != nil {
			c.Console = console.Spec.Origin()
		}
	}

	isRestored := listRestoredStacks(snap)
	for _, s := range c.Services {
		if snap.Maintenance(s.Stack) == nil && !isRestored[s.Stack] {
			continue
		}

		// A restore shows the page of the stack's last maintenance.
		spec := cluster.MaintenanceSpec{RetryAfter: cluster.DefaultRetryAfter}
		if m, ok := store.Get[*cluster.Maintenance](snap, s.Stack); ok {
			spec = m.Spec
		}

		if c.Maintenance == nil {
			c.Maintenance = map[string]httproute.Maintenance{}
		}
		c.Maintenance[s.Stack] = httproute.Maintenance(spec)
	}
}

// listRestoredStacks returns the set of stacks whose services a restore may have stopped.
func listRestoredStacks(snap *store.Snapshot) map[string]bool {
	stacks := map[string]bool{}
	for _, kind := range []cluster.Kind{cluster.KindStack, cluster.KindVolume} {
		for o := range snap.OfKind(kind) {
			if stack := intent.FindRestoredStack(o); stack != "" {
				stacks[stack] = true
			}
		}
	}
	return stacks
}

// changesAccess reports whether the event changes what [addAccess] or [Table.assignMaintenance] derives.
func changesAccess(e store.Event) bool {
	return e.Kind == cluster.KindMaintenance || intent.FindRestoredStack(e.Old) != intent.FindRestoredStack(e.New)
}
