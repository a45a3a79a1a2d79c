package roles

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/control/policy"
)

// checkRoutes keeps a service from taking the requests of other stacks, and from changing how they are handled. It
// also applies while the edge is off: it may be enabled later, and Traefik reads the same labels.
func (f fence) checkRoutes(old, spec *swarm.ServiceSpec) error {
	if maps.Equal(labels.OfRoutes(old.Labels), labels.OfRoutes(spec.Labels)) {
		return nil
	}

	defs, err := labels.Parse(labels.OfRoutes(spec.Labels))
	if err != nil {
		return err
	}

	was, _ := labels.Claimed(old.Labels)
	if err := f.checkTraefikConfig(was, defs); err != nil {
		return err
	}

	for _, name := range sortedKeys(defs.Middlewares) {
		if m := defs.Middlewares[name]; m.ForwardAuth != nil && !reflect.DeepEqual(m, was.Middlewares[name]) {
			return fmt.Errorf("middleware %q, since forwardauth sends requests from the node's own network", name)
		}
	}

	if err := f.checkLenders(was, defs); err != nil {
		return err
	}

	hosts, err := f.newHosts(was, defs)
	if err != nil {
		return err
	}

	for other := range f.otherServices {
		theirs, isPartial := labels.Claimed(other.Spec.Labels)
		if err := f.checkHosts(hosts, theirs, isPartial); err != nil {
			return err
		}
		if err := checkReferences(was, defs, theirs, f.isSharedWith(other.Spec.Name, other.Spec.Labels)); err != nil {
			return err
		}
	}

	return nil
}

// checkLenders refuses a router that begins to name a service which is not shared with the stack. One that does not
// exist counts as such, since another stack may create it.
func (f fence) checkLenders(was, defs *labels.Definitions) error {
	for _, name := range sortedKeys(defs.Routers) {
		r, old := defs.Routers[name], cmp.Or(was.Routers[name], &labels.Router{})
		if r.Lender == "" || (r.Lender == old.Lender && r.Service == old.Service) {
			continue
		}

		s, exists := f.snap.ServiceByName(r.Lender)
		if !exists || (!f.owns(s.Spec.Labels) && !f.isSharedWith(s.Spec.Name, s.Spec.Labels)) {
			return fmt.Errorf("load balancer %q of service %s, which does not exist or lacks the label %s",
				r.Service, r.Lender, LabelShared)
		}
	}
	return nil
}

// newHosts returns the host names of the routers that may match more than before, and those that tls.domains adds to
// the others.
func (f fence) newHosts(was, defs *labels.Definitions) (hosts []string, err error) {
	for _, name := range sortedKeys(defs.Routers) {
		r := defs.Routers[name]
		added, isNew := slices.Clone(r.Hosts), true
		for _, o := range was.Routers {
			if o.Rule == r.Rule && o.Priority == r.Priority && o.HTTP == r.HTTP && o.HTTPS == r.HTTPS {
				added = slices.DeleteFunc(added, func(host string) bool { return slices.Contains(o.Hosts, host) })
				isNew = false
			}
		}

		wildcard := slices.IndexFunc(added, func(host string) bool { return strings.Contains(host, "*") })
		switch {
		case isNew && (!r.OnlyHosts || strings.Contains(r.Rule, "*") && wildcard >= 0):
			return nil, fmt.Errorf("the rule %q, which is not limited to named hosts", r.Rule)
		case wildcard >= 0:
			return nil, fmt.Errorf("the name %s, which is not limited to named hosts", added[wildcard])
		}
		hosts = append(hosts, added...)
	}

	if c := f.snap.Console(); c != nil && slices.Contains(hosts, c.Spec.Host) {
		return nil, fmt.Errorf("the host name %s, which is the console's", c.Spec.Host)
	}

	if f.snap.Preview(f.stack) != nil { // an admin has given it its domain
		return hosts, nil
	}

	for _, host := range hosts {
		if policy.IsOthers(f.snap, f.stack, func(p *cluster.PolicySpec) bool { return p.ListsHost(host) }) {
			return nil, fmt.Errorf("the host name %s, which a policy gives to other stacks", host)
		}
	}
	return hosts, nil
}

// checkReferences refuses new links by name, in either direction, between a service's labels and another stack's.
func checkReferences(was, defs, theirs *labels.Definitions, shared bool) error {
	wasDefined, wasUsed := namesIn(was)
	defined, used := namesIn(defs)
	theyDefine, theyUse := namesIn(theirs)

	for _, name := range sortedKeys(defined) {
		if theyUse[name] && !reflect.DeepEqual(defined[name], wasDefined[name]) {
			return fmt.Errorf("%s, which another stack uses", name)
		}
	}

	for _, name := range sortedKeys(used) {
		if theyDefine[name] != nil && !wasUsed[name] && !shared {
			return fmt.Errorf("%s of another stack's service, which lacks the label %s", name, LabelShared)
		}
	}

	return nil
}

// namesIn returns the middlewares and load balancers that d defines, and the ones it uses from other services.
func namesIn(d *labels.Definitions) (defined map[string]any, used map[string]bool) {
	const middleware, balancer = "middleware %q", "load balancer %q"
	defined = map[string]any{}
	used = map[string]bool{}

	var middlewares []string
	for name, m := range d.Middlewares {
		defined[fmt.Sprintf(middleware, name)] = m
		middlewares = append(middlewares, cmp.Or(m.Chain, &httproute.Chain{}).Middlewares...)
	}
	for name, s := range d.Services {
		defined[fmt.Sprintf(balancer, name)] = s
	}

	for _, r := range d.Routers {
		if r.Lender == "" { // see checkLenders
			used[fmt.Sprintf(balancer, r.Service)] = true
		}
		middlewares = append(middlewares, r.Middlewares...)
	}
	for _, name := range middlewares {
		used[fmt.Sprintf(middleware, name)] = true
	}

	maps.DeleteFunc(used, func(name string, _ bool) bool { return defined[name] != nil })
	return defined, used
}
