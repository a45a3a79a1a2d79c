package stack_test

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// restriction is a row of the table: one way to close something of the service s_web. restrictionpaths_test.go has the
// columns.
type restriction struct {
	name  string // its label, if it is one
	scope restrictionScope
	apply specOption
	holds func(*swarm.ServiceSpec) bool
	// isRemoval means that it takes a port or route away. A file that has the port or route again asks for it, and a
	// failed revision that has removed it must bring it back.
	isRemoval bool
	// policy is in force from the start.
	policy *cluster.PolicySpec
	// needsEdge means that the edge is enabled from the start.
	needsEdge bool
}

type restrictionScope int

const (
	ofPort restrictionScope = iota
	ofRoute
	ofTasks
)

func byLabel(name string, scope restrictionScope, value string) restriction {
	key := strings.Replace(name, cluster.LabelPortPlaceholder, ".8080", 1)
	return restriction{
		name:  name,
		scope: scope,
		apply: labeled(key, value),
		holds: func(s *swarm.ServiceSpec) bool {
			return cmp.Or(s.Labels[key], s.Labels[cluster.WithoutPorts(key)]) == value
		},
	}
}

func byMiddleware(option, value string) restriction {
	x := byLabel("traefik.http.middlewares.m."+option, ofRoute, value)
	define, isDefined := x.apply, x.holds

	const uses = "traefik.http.routers.r.middlewares"
	x.apply = func(s *swarm.ServiceSpec) {
		define(s)
		s.Labels[uses] = "m"
	}
	x.holds = func(s *swarm.ServiceSpec) bool { return isDefined(s) && s.Labels[uses] == "m" }
	return x
}

func asRemoval(x restriction) restriction {
	x.isRemoval = true
	return x
}

func isBehindSignIn(s *swarm.ServiceSpec) bool {
	_, hasBypass := exposure.FindBypass(nil, s)
	return cluster.RequiresSignIn(s.Labels) && !hasBypass
}

var restrictions = []restriction{
	byLabel("shoal.publish.from", ofPort, "192.0.2.7"),
	byLabel("shoal.publish.from.PORT", ofPort, "none"),
	byLabel("shoal.publish.address", ofPort, "127.0.0.1"),
	byLabel("shoal.publish.address.PORT", ofPort, "127.0.0.1"),
	byLabel("shoal.balancer", ofPort, "false"),
	byLabel("shoal.egress", ofTasks, "none"),
	byMiddleware("ipallowlist.sourcerange", "192.0.2.7"),
	byMiddleware("basicauth.users", "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="),
	{
		name:      cluster.LabelSignIn,
		scope:     ofRoute,
		apply:     labeled(cluster.LabelSignIn, "true"),
		holds:     isBehindSignIn,
		needsEdge: true,
	},
	{
		name:  "sign-in in place of a port",
		scope: ofPort,
		apply: func(s *swarm.ServiceSpec) {
			s.EndpointSpec.Ports = nil
			s.Labels[labels.HTTP], s.Labels[cluster.LabelSignIn] = "shop.test=80", "true"
		},
		// A way back that keeps the failed update's ports leaves the service with neither port nor route.
		holds: func(s *swarm.ServiceSpec) bool {
			return isBehindSignIn(s) || (len(cluster.PortsOf(s)) == 0 && !labels.WantEdge(s.Labels))
		},
		needsEdge: true,
	},
	asRemoval(byLabel("shoal.edge", ofRoute, "false")),
	asRemoval(byLabel("traefik.enable", ofRoute, "false")),
	{
		name:      "no port",
		scope:     ofPort,
		apply:     func(s *swarm.ServiceSpec) { s.EndpointSpec.Ports = nil },
		holds:     func(s *swarm.ServiceSpec) bool { return len(cluster.PortsOf(s)) == 0 },
		isRemoval: true,
	},
	{
		name:  "no route",
		scope: ofRoute,
		apply: func(s *swarm.ServiceSpec) {
			maps.DeleteFunc(s.Labels, func(key, _ string) bool { return strings.HasPrefix(key, "traefik.") })
		},
		holds:     func(s *swarm.ServiceSpec) bool { return len(labels.OfRoutes(s.Labels)) == 0 },
		isRemoval: true,
	},
	{
		name:  "shoal.policy",
		scope: ofTasks,
		policy: &cluster.PolicySpec{
			Stacks:      "s",
			Default:     cluster.Amounts{Pids: 50},
			Constraints: []string{"node.role==worker"},
			Egress:      "none",
		},
		apply: func(*swarm.ServiceSpec) {},
		holds: func(s *swarm.ServiceSpec) bool {
			t := s.TaskTemplate
			isLimited := t.Resources != nil && t.Resources.Limits != nil && t.Resources.Limits.Pids == 50
			isOnWorkers := t.Placement != nil && slices.Contains(t.Placement.Constraints, "node.role==worker")
			return isLimited && isOnWorkers && s.Labels[cluster.LabelEgress] == "none"
		},
	},
}

// labelsWithoutRestriction lists the other labels of services and containers, without "shoal.", by the reason.
var labelsWithoutRestriction = map[string]string{
	"privileges, which belong to a version of the program": `privileged devices device-rules gpus network-of pid-of
		host-paths pid ipc runtime`,
	"CPU settings, which belong to a version too":          "cpu-shares cpuset cpu-quota cpu-period",
	"routes and names, which open rather than close":       "http dns container-name shared",
	"exceptions to the sign-in, which have their own test": "http.sign-in.open http.sign-in.origins",
	"how admitted traffic is handled":                      "http.log http.raw-path publish.masquerade sticky",

	"where and when tasks run": `together volumes-from depends-on data data.overlap data.compatible
		restarts-with rebalance schedule schedule.timezone
		schedule.concurrency schedule.deadline schedule.suspend autoscale.max autoscale.min autoscale.cpu
		autoscale.memory autoscale.connections autoscale.up-window autoscale.down-window autoscale.up-step
		autoscale.down-step autoscale.tolerance sleep-after`,
	"how an update proceeds": `image.check image.action ready.http ready.path ready.port ready.timeout queue.timeout
		canary canary.share canary.promote
		pre-start post-start pre-stop`,
	"monitoring and Shoal's own notes": "logs.keep alert keeps takeover reading earlier-rules scrub",
}

func TestEveryLabelIsKnownToRestrictOrNot(t *testing.T) {
	others := strings.Fields(strings.Join(slices.Collect(maps.Values(labelsWithoutRestriction)), " "))
	for _, group := range cluster.LabelTable() {
		for _, l := range append(group.LabelsOn(cluster.OnService), group.LabelsOn(cluster.OnContainer)...) {
			hasRow := slices.ContainsFunc(restrictions, func(x restriction) bool { return x.name == l.Name })
			if !hasRow && !slices.Contains(others, strings.TrimPrefix(l.Name, "shoal.")) {
				t.Errorf("%s has no row: add it to restrictions or to labelsWithoutRestriction", l.Name)
			}
			if isFromPolicy := l.Name == cluster.LabelPolicy; hasRow && !isFromPolicy && l.Part == 0 {
				t.Errorf("%s restricts something, and needs a Part in the label table", l.Name)
			}
		}
	}
}

func TestNoPathDropsARestriction(t *testing.T) {
	for _, path := range specPaths {
		for _, x := range restrictions {
			if path.exempts != nil && path.exempts(x) {
				continue
			}

			withStallingTasks(t, path.name+"/"+x.name, func(r stackRig) {
				if x.policy != nil {
					r.write(store.Create(&cluster.Policy{Spec: *x.policy}))
				}
				if x.needsEdge {
					r.write(store.Create(&cluster.Edge{Enabled: true}))
				}

				path.run(r, x)
				if got := &r.service("s_web").Spec; !x.holds(got) {
					r.Errorf("got the labels %v and the ports %v, want the restriction", got.Labels, cluster.PortsOf(got))
				}
			})
		}
	}
}
