package exposure

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/routes"
)

const (
	site    = " shoal.http=a.test"
	signIn  = " shoal.http.sign-in=true"
	open    = signIn + " shoal.http.sign-in.open="
	router  = " traefik.http.routers.r.tls=true traefik.http.routers.r.rule="
	host    = router + "Host(`a.test`)"
	admin   = host + "&&PathPrefix(`/admin`)"
	uses    = " traefik.http.routers.r.middlewares="
	users   = " traefik.http.middlewares.m.basicauth.users="
	login   = uses + "m" + users + "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
	asBob   = users + "bob:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="
	at      = " shoal.publish.address="
	local   = at + "127.0.0.1"
	private = " shoal.publish.from=private"
)

// specsOf builds services from descriptions between semicolons. Each is a name, and words such as 8080:80, 53:53/udp,
// network=NAME and LABEL=VALUE.
func specsOf(services string) map[string]swarm.ServiceSpec {
	specs := map[string]swarm.ServiceSpec{}
	for service := range strings.SplitSeq(services, ";") {
		words := strings.Fields(service)
		if len(words) == 0 {
			continue
		}

		spec := swarm.ServiceSpec{EndpointSpec: &swarm.EndpointSpec{}}
		spec.Name, spec.Labels = words[0], map[string]string{cluster.LabelStack: "s"}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: spec.Name}
		for _, word := range words[1:] {
			_, protocol, _ := strings.Cut(word, "/")
			port := swarm.PortConfig{Protocol: network.IPProtocol(protocol)}
			_, notPort := fmt.Sscanf(word, "%d:%d", &port.PublishedPort, &port.TargetPort)

			switch key, value, _ := strings.Cut(word, "="); {
			case notPort == nil:
				spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, port)
			case key == "network":
				spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: value}}
			default:
				spec.Labels[key] = value
			}
		}
		specs[spec.Name] = spec
	}
	return specs
}

// mockSwarm is a store with the edge and the console, which takes changes as the leader does.
type mockSwarm struct {
	t     testing.TB
	store *store.Store
}

func newMockSwarm(t testing.TB) mockSwarm {
	m := mockSwarm{t, store.New()}
	store.NewLocal(m.store)
	m.write(m.store, store.Create(&cluster.Edge{ID: cluster.SingletonID, Enabled: true}),
		store.Create(&cluster.Console{ID: cluster.SingletonID, Enabled: true,
			Spec: cluster.ConsoleSpec{Host: "ops.test"}}))
	return m
}

func (m mockSwarm) write(to *store.Store, changes ...store.Change) {
	m.t.Helper()
	if _, err := to.Update(m.t.Context(), func(tx *store.Tx) error {
		for _, c := range changes {
			tx.Write(c)
		}
		return nil
	}); err != nil {
		m.t.Fatal(err)
	}
}

// deploy gives the stack s exactly these services, unless that is refused. No services are a removal. It returns the
// openings and widenings in one line.
func (m mockSwarm) deploy(services string, unlock ...string) string {
	c := Change{Before: m.store.Snapshot(), Holder: "s", IsRemoval: services == ""}
	c.MayReturn = func(string) bool { return false }
	for _, address := range unlock {
		c.Unlocked = append(c.Unlocked, cluster.Unlock{Address: address, IsByAdmin: true})
	}
	return m.apply(c, specsOf(services))
}

func (m mockSwarm) apply(c Change, specs map[string]swarm.ServiceSpec) string {
	var changes []store.Change
	for _, old := range c.Before.StackServices(c.Holder) {
		if _, stays := specs[old.ID]; !stays {
			changes, c.Services = append(changes, store.Delete(old)), append(c.Services, old.ID)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		s, write := &cluster.Service{Service: swarm.Service{ID: name, Spec: specs[name]}}, store.Create
		if old, isStored := c.Before.ServiceByName(name); isStored {
			s.Meta, s.StateVersion, write = old.Meta, old.StateVersion, store.PutSpec
		}
		changes, c.Services = append(changes, write(s)), append(c.Services, name)
	}

	fork := m.store.Fork()
	m.write(fork, changes...)
	c.After = fork.Snapshot()

	var lines []string
	verdict := Judge(c)
	for _, o := range verdict.Openings {
		lines = append(lines, []string{"refused", "unlocked", "blocked", "passed"}[o.Outcome]+" "+o.Address)
	}
	for _, w := range verdict.Widenings {
		lines = append(lines, "wider "+w.Address)
	}

	slices.Sort(lines)
	summary := strings.Join(slices.Compact(lines), "; ")
	if !strings.Contains(summary, "refused") {
		m.write(m.store, append(changes, verdict.Writes...)...)
	}
	return summary
}

// force deploys services with all the addresses unlocked that this takes.
func (m mockSwarm) force(services string) {
	var unlock []string
	for line := range strings.SplitSeq(m.deploy(services), "; ") {
		if address, isRefused := strings.CutPrefix(line, "refused "); isRefused {
			unlock = append(unlock, address)
		}
	}
	if got := m.deploy(services, unlock...); strings.Contains(got, "refused") {
		m.t.Fatalf("%q with the advised addresses %q: %s", services, unlock, got)
	}
}

// update writes the specs of services that exist, and judges nothing.
func (m mockSwarm) update(services string) {
	for name, spec := range specsOf(services) {
		s, _ := m.store.Snapshot().ServiceByName(name)
		s = s.Clone().(*cluster.Service)
		s.Spec = spec
		m.write(m.store, store.PutSpec(s))
	}
}

// listBlocked returns the addresses at which a lock makes the edge respond with 503.
func (m mockSwarm) listBlocked() (addresses []string) {
	for _, e := range routes.Build(m.store.Snapshot()) {
		if e.IsClosed && !slices.Contains(addresses, e.WrittenRule()) {
			addresses = append(addresses, e.WrittenRule())
		}
	}
	return addresses
}

type change struct{ name, before, after, want string }

const (
	// exception is a second router without a check, whose rule follows.
	exception = " traefik.http.routers.e.tls=true traefik.http.routers.e.rule=Host(`a.test`)&&"
	allowlist = uses + "l traefik.http.middlewares.l.ipallowlist.sourcerange="
	balancer  = " traefik.http.services.s.loadbalancer.server.port=80"
	// second is a router without a check on another host.
	second       = " traefik.http.routers.o.tls=true traefik.http.routers.o.rule=Host(`b.test`)"
	webhook      = second + "&&PathPrefix(`/webhook`)"
	twoAddresses = "web 1:80 2:80 shoal.publish.address.1=10.0.0.1 shoal.publish.address.2=10.0.0.2"
	// redirect defines the middleware x, whose pattern follows.
	redirect = " traefik.http.middlewares.x.redirectregex.replacement=https://${1}" +
		" traefik.http.middlewares.x.redirectregex.regex="
	stripWWW = redirect + `^https?://(?:www\.)?(.+)`
	www      = " traefik.http.routers.o.tls=true traefik.http.routers.o.rule=Host(`www.a.test`)" +
		" traefik.http.routers.o.middlewares=x"
)

var changes = []change{
	{"a dropped sign-in", "web" + site + signIn, "web" + site, "refused a.test"},
	{"a moved route", "web" + site + signIn, "web; front" + site, "refused a.test"},
	{"the same with its sign-in", "web" + site + signIn, "web; front" + site + signIn, ""},
	{"a rename", "web" + site + signIn, "app" + site + signIn, ""},
	{"a new host", "web" + site + signIn, "web shoal.http=b.test", "refused b.test"},
	{"the same with its sign-in", "web" + site + signIn, "web shoal.http=b.test" + signIn, ""},
	{"a rename with a new host is not judged", "web" + site + signIn, "app shoal.http=b.test", ""},
	{"a split service", "web" + site + signIn, "web" + site + signIn + "; api" + site + "/api", "refused a.test/api"},
	{"a new site beside it", "web" + site + signIn, "web" + site + signIn + "; blog shoal.http=b.test", ""},
	{"a removed site", "web" + site + signIn, "web", ""},
	{"a route that is turned off", "web" + site + signIn, "web shoal.edge=false" + site, ""},
	{"another login", "web" + site + signIn, "web" + host + login, "wider a.test"},
	{"an allowlist for a login", "web" + host + login, "web" + host + allowlist + "10.0.0.0/8", "refused a.test"},
	{"another password", "web" + host + login, "web" + host + login + asBob, "wider a.test"},
	{"a wider list", "web" + host + allowlist + "10.0.0.0/9", "web" + host + allowlist + "10.0.0.0/8", "wider a.test"},
	{"a narrower one", "web" + host + allowlist + "10.0.0.0/8", "web" + host + allowlist + "10.0.0.0/9", ""},
	{"one with everybody", "web" + host + allowlist + "10.0.0.0/8", "web" + host + allowlist + "0.0.0.0/0",
		"refused a.test"},

	{"a path that falls back", "web" + site + "; adm" + admin + login, "web" + site, "refused a.test/admin"},
	{"a prefix that becomes one path", "web" + site + admin + login, "web" + site + host + "&&Path(`/admin`)" + login,
		"refused a.test/admin"},
	{"an excluded path", "web" + site + admin + login, "web" + site + admin + "&&!PathPrefix(`/admin/x`)" + login,
		"refused a.test/admin/x"},
	{"a pattern that stays", "web" + site + host + "&&PathRegexp(`(?i)^/admin`)" + login,
		"web" + site + host + "&&PathRegexp(`(?i)^/admin`)" + login + "; blog shoal.http=b.test", ""},
	{"a pattern that goes", "web" + site + host + "&&PathRegexp(`(?i)^/admin`)" + login, "web" + site,
		"refused a.test"},
	{"a login for some methods that goes", "web" + site + host + "&&Method(`PUT`)" + login, "web" + site,
		"refused a.test"},
	{"an exception by method", "web" + host + login, "web" + host + login + exception + "Method(`OPTIONS`)",
		"refused a.test"},
	{"one by header that stays", "web" + host + login + exception + "Header(`Key`,`1`)",
		"app" + host + login + exception + "Header(`Key`,`1`)", ""},
	{"the login goes beside it", "web" + host + login + exception + "Header(`Key`,`1`)",
		"web" + host + exception + "Header(`Key`,`1`)", "refused a.test"},
	{"one for the office that goes", "web" + host + login + exception + "ClientIP(`10.0.0.0/8`)",
		"web" + host + login, ""},
	{"one by pattern that stays", "web" + host + login + exception + "PathRegexp(`^/h`)",
		"web" + host + login + asBob + exception + "PathRegexp(`^/h`)", "wider a.test"},
	{"a dropped ClientIP", "web" + host + "&&ClientIP(`10.0.0.0/8`)", "web" + host, "refused a.test"},
	{"a narrower ClientIP", "web" + host + "&&ClientIP(`10.0.0.0/8`)", "web" + host + "&&ClientIP(`10.0.0.0/9`)", ""},
	{"a wider one", "web" + host + "&&ClientIP(`10.0.0.0/9`)", "web" + host + "&&ClientIP(`10.0.0.0/8`)",
		"wider a.test"},
	{"a way around it", "web" + host + "&&ClientIP(`10.0.0.0/8`)",
		"web" + host + "&&(ClientIP(`10.0.0.0/8`)||Method(`GET`))", "refused a.test"},
	{"a host for some clients", "web" + host + login, "web" + host + login + second + "&&ClientIP(`10.0.0.1`)", ""},
	{"one for all but some", "web" + host + login, "web" + host + login + second + "&&!ClientIP(`10.0.0.1`)",
		"refused b.test"},
	{"one for all", "web" + host + login, "web" + host + login + second + "&&ClientIP(`10.0.0.1`,`0.0.0.0/0`)",
		"refused b.test"},
	{"a wildcard's new exception", "web shoal.http=*.a.test" + signIn,
		"web shoal.http=*.a.test" + signIn + "; www shoal.http=www.a.test", "refused www.a.test"},
	{"a site beside that wildcard", "web shoal.http=*.a.test" + signIn,
		"web shoal.http=*.a.test" + signIn + "; www shoal.http=www.b.test", ""},

	{"plain HTTP beside a login", "web" + host + login, "web shoal.http=http://a.test" + host + login,
		"refused a.test"},
	{"plain HTTP for the rest", "web" + site + admin + login, "web" + site + ",http://a.test" + admin + login, ""},
	{"plain HTTP that only redirects", "web" + host + login, "web" + host + login +
		" traefik.http.routers.o.rule=Host(`a.test`) traefik.http.routers.o.middlewares=x" +
		" traefik.http.middlewares.x.redirectscheme.scheme=https", ""},
	{"a login behind a redirect that changes nothing", "web" + host + login + uses + "x,m" + stripWWW,
		"web" + host + uses + "x" + stripWWW, "refused a.test"},
	{"a sign-in behind it", "web" + host + signIn + uses + "x" + stripWWW, "web" + host + uses + "x" + stripWWW,
		"refused a.test"},
	{"a host that it moves", "web" + host + login, "web" + host + login + www + stripWWW, ""},
	{"the same up to the end", "web" + host + login, "web" + host + login + www + stripWWW + "$", ""},
	{"a host of which some paths move", "web" + host + login,
		"web" + host + login + www + redirect + `^https://www\.(.*[^/])$`, "refused www.a.test"},
	{"one that stays if it is asked with a port", "web" + host + login,
		"web" + host + login + www + redirect + `^https://www\.(a\.test/.*)`, "refused www.a.test"},
	{"a router for another's balancer", "adm" + balancer + host + login,
		"adm" + balancer + host + login + "; web traefik.http.routers.o.rule=Host(`b.test`)" +
			" traefik.http.routers.o.service=s",
		"refused b.test"},
	{"a second host past /admin's login", "web" + site + admin + login, "web" + site + ",b.test" + admin + login,
		"refused b.test"},
	{"a host that it covers", "web" + site + admin + login,
		"web" + site + ",b.test" + router + "Host(`a.test`,`b.test`)&&PathPrefix(`/admin`)" + login, ""},
	{"a host that has only another path's login", "web" + site + admin + login,
		"web" + site + ",b.test" + admin + login +
			" traefik.http.routers.o.rule=Host(`b.test`)&&PathPrefix(`/metrics`)" +
			" traefik.http.routers.o.tls=true traefik.http.routers.o.middlewares=m", "refused a.test; refused b.test"},
	{"a host with a router of its own for it", "web" + site + admin + login,
		"web" + site + ",b.test" + admin + login + " traefik.http.routers.o.rule=Host(`b.test`)&&PathPrefix(`/admin`)" +
			" traefik.http.routers.o.tls=true traefik.http.routers.o.middlewares=m", ""},
	{"a new host beside an open webhook", "web" + host + login + webhook, "web shoal.http=c.test", "refused c.test"},
	{"the webhook's whole host", "web" + host + login + webhook, "web" + host + login + second, "refused b.test"},
	{"another path of it", "web" + host + login + webhook, "web" + host + login + second + "&&PathPrefix(`/api`)",
		"refused b.test/api"},
	{"a host without its header", "web" + host + login + second + "&&Header(`Key`,`1`)", "web" + host + login + second,
		"refused b.test"},
	{"a host that is left with a webhook", "web" + host + login + second, "web" + host + login + webhook, ""},
	{"a port past it", "web" + site + admin + login, "web 80:80" + site + admin + login, "refused 80/tcp"},
	{"a port of another program", "web 80:80" + balancer + host + login, "web 80:80 22:22" + balancer + host + login,
		""},

	{"a new open path", "web" + site + signIn, "web" + site + open + "/hook", "refused a.test/hook"},
	{"a wider one", "web" + site + open + "/a/b", "web" + site + open + "/a", "refused a.test/a"},
	{"a narrower one", "web" + site + open + "/a", "web" + site + open + "/a/b", ""},
	{"one that comes with the sign-in", "web" + site, "web" + site + open + "/a", ""},
	{"a second host with it", "web" + site + open + "/a", "web" + site + ",b.test" + open + "/a", ""},
	{"a further origin", "web" + site + signIn, "app" + site + signIn + " shoal.http.sign-in.origins=https://b.test",
		"wider a.test"},

	{"a renamed database", "db 5432:5432" + local, "pg 5432:5432", "refused 5432/tcp"},
	{"a replaced port", "web 8096:80" + local, "web 8196:80", "refused 8196/tcp"},
	{"the same beside a site", "web 8096:80" + local + site, "web 8196:80" + site, "refused 8196/tcp"},
	{"another bind address", "db 1:1" + local, "db 1:1" + at + "203.0.113.7", "refused 1/tcp"},
	{"a narrower one", "db 1:1" + at + "10.0.0.1", "db 1:1" + local, ""},
	{"loopback for an allowlist", "db 1:1" + private, "db 1:1" + local, ""},
	{"an allowlist with everybody", "db 1:1" + private, "db 1:1 shoal.publish.from=any", "refused 1/tcp"},
	{"a range", "db 1:1 2:2 3:3" + private, "db 1:1 2:2 3:3", "refused 1-3/tcp"},
	{"a port that the swarm chooses", "db 0:1" + local, "db 0:1", "refused db:1/tcp"},
	{"a balancer for it", "db 1:1" + at + "10.0.0.1", "db 1:1 shoal.balancer=true" + at + "10.0.0.1", "wider 1/tcp"},
	{"the host's network", "db 1:1" + local, "db network=" + cluster.HostNetwork, "refused db:host"},
	{"a port around a login", "web" + host + login, "web 80:80" + host + login, "refused 80/tcp"},
	{"the same on loopback", "web" + host + login, "web 80:80" + local + host + login, ""},
	{"the same for UDP", "web" + host + login, "web 80:80/udp" + host + login, ""},
	{"a port of an open site", "web" + site, "web 80:80" + site, ""},
	{"a route to a private port", "web 80:80" + local, "web 80:80" + local + site, "refused a.test"},
	{"a second route to it", "web 80:80" + local + site, "web 80:80" + local + site + ",b.test", ""},
	{"all of it for one path", "web 80:80" + local + site + "/healthz", "web 80:80" + local + site, "refused a.test"},
	{"another number with an allowlist", "db 1:1" + local, "db 2:1" + private, "refused 2/tcp"},
	{"another number on loopback", "db 1:1" + at + "10.0.0.1", "db 2:1" + local, ""},
	{"a route beside two private addresses", twoAddresses, twoAddresses + site, "refused a.test"},
	{"the same with a sign-in", "web 80:80" + local, "web" + site + signIn, ""},
	{"a route to a public port", "web 80:80" + at + "203.0.113.7", "web" + site, ""},

	{"a dropped egress list", "job shoal.egress=none", "job", "refused job"},
	{"a wider one", "job shoal.egress=none", "job shoal.egress=public", "wider job"},
}

func TestJudge(t *testing.T) {
	for _, c := range changes {
		m := newMockSwarm(t)
		m.force(c.before)
		if got := m.deploy(c.after); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestLocksOutlastTheirStack(t *testing.T) {
	for _, c := range changes {
		if !strings.HasPrefix(c.want, "refused") {
			continue
		}

		m := newMockSwarm(t)
		m.force(c.before)
		m.deploy("")
		if got := m.deploy(c.after); got != c.want {
			t.Errorf("%s after a removal: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestACheckWithoutEffectIsRefused(t *testing.T) {
	const plainLogin = " traefik.http.routers.r.rule=Host(`a.test`)" + login
	for services, want := range map[string]string{
		"web" + site + plainLogin: "refused a.test",
		"web" + admin + login + exception + "PathPrefix(`/`)||Host(`a-longer-rule.a.test`)": "refused " +
			"a-longer-rule.a.test; " +
			"refused a.test/admin",
		"web 8085:80" + host + login:            "refused 8085/tcp",
		"web 8085:80" + site + signIn:           "refused 8085/tcp",
		"web" + site + ",b.test" + host + login: "refused b.test",

		"web" + site + admin + login:                           "",
		"web" + site + host + login:                            "",
		"web 8085:80" + local + site:                           "",
		"web" + host + login + exception + "Method(`OPTIONS`)": "",
		"web" + host + login + exception + "Path(`/`)":         "",
	} {
		if got := newMockSwarm(t).deploy(services); got != want {
			t.Errorf("%s: got %q, want %q", services, got, want)
		}
	}
}

// Whatever has gone live, also by --unlock, deploys again, before and after a removal, and gets no 503.
func TestAnUnchangedFilePasses(t *testing.T) {
	var services []string
	for _, c := range changes {
		services = append(services, strings.Split(c.before+";"+c.after, ";")...)
	}

	rapid.Check(t, func(r *rapid.T) {
		m := newMockSwarm(t)
		for range rapid.IntRange(1, 4).Draw(r, "versions") {
			stack := strings.Join(rapid.SliceOfN(rapid.SampledFrom(services), 1, 4).Draw(r, "services"), ";")
			m.force(stack)
			if rapid.Bool().Draw(r, "removal") {
				m.deploy("")
			}
			if got := m.deploy(stack); got != "" || m.listBlocked() != nil {
				r.Fatalf("got %q and a 503 at %q, want neither", got, m.listBlocked())
			}
		}
	})
}

// Docker's client removes and creates a stack's services one by one, in any order.
func TestOneServiceAtATime(t *testing.T) {
	parts := []string{"web" + site, "adm" + admin + login, "hook" + exception + "PathPrefix(`/admin/hook`)"}
	rapid.Check(t, func(r *rapid.T) {
		m := newMockSwarm(t)
		m.force(strings.Join(parts, ";"))

		change := func(services []string, isRemoval bool) {
			c := Change{Before: m.store.Snapshot(), Holder: "s", IsRemoval: isRemoval}
			c.MayReturn = func(string) bool { return true }
			got := m.apply(c, specsOf(strings.Join(services, ";")))

			isUncovered := slices.Contains(services, parts[0]) && !slices.Contains(services, parts[1])
			if strings.Contains(got, "refused") || slices.Equal(m.listBlocked(),
				[]string{"a.test/admin"}) != isUncovered {
				r.Fatalf("with %q: got %q, and a 503 at %q", services, got, m.listBlocked())
			}
		}

		order := rapid.Permutation(parts).Draw(r, "removal")
		for i := range order {
			change(order[i+1:], true)
		}
		order = rapid.Permutation(parts).Draw(r, "creation")
		for i := range order {
			change(order[:i+1], false)
		}
	})
}

func TestAWayBackPastAnotherServicesCheckIsBlocked(t *testing.T) {
	m := newMockSwarm(t)
	m.deploy("web" + site + signIn)

	// Only the service that goes back changes, so the lock of web is not stored for another reason.
	before, api := m.store.Snapshot(), specsOf("api" + site + "/api")["api"]
	m.write(m.store, store.Create(&cluster.Service{Service: swarm.Service{ID: "api", Spec: api}}))
	c := Change{Before: before, After: m.store.Snapshot(), Holder: "s", Services: []string{"api"}, GoesBack: true}
	m.write(m.store, Judge(c).Writes...)

	if got := m.listBlocked(); !slices.Equal(got, []string{"a.test/api"}) {
		t.Errorf("got a 503 at %q, want one at a.test/api", got)
	}
}

func TestAnExceptionEndsWhenNothingNeedsIt(t *testing.T) {
	const closed, hook = "web" + host + login, exception + "PathPrefix(`/hook`)"
	m := newMockSwarm(t)
	for _, services := range []string{closed + "; old" + hook, closed + "; new" + hook, closed + "; new"} {
		m.force(services)
	}
	if got := m.deploy(closed + "; new" + hook); got != "refused a.test/hook" {
		t.Errorf("after a rename: got %q, want a refusal", got)
	}

	// Here the check's own service ends it, and then changes alone.
	const plain, secure = "site shoal.http=http://a.test; ", "adm" + admin + login
	m = newMockSwarm(t)
	m.force(plain + secure)
	m.force(plain + secure + " traefik.http.routers.r.tls=false")

	c := Change{Before: m.store.Snapshot(), Holder: "s", Services: []string{"adm"}}
	m.update(secure)
	if c.After = m.store.Snapshot(); len(Judge(c).Openings) != 1 {
		t.Errorf("got %+v, want plain HTTP refused", Judge(c).Openings)
	}
}

func TestAnExceptionNarrowsWithItsRoute(t *testing.T) {
	m := newMockSwarm(t)
	m.force("web" + host + login + second)
	m.force("web" + host + login + webhook)
	if got := m.deploy("web" + host + login + second); got != "refused b.test" {
		t.Errorf("got %q, want a refusal", got)
	}
}

func TestAnAddressThatIsBlockedOverOneSchemeIsListedForBoth(t *testing.T) {
	const public = "web traefik.http.routers.o.entrypoints=web,websecure traefik.http.routers.o.rule=Host(`a.test`)" +
		open + "/admin"
	m := newMockSwarm(t)
	m.force(public + "; adm" + admin + allowlist + "10.0.0.0/8")
	m.apply(Change{Before: m.store.Snapshot(), Holder: "s", IsRemoval: true}, specsOf(public))

	const want = "[{a.test [web] [sign-in]} {a.test/admin [web] [nobody (503, locked)]} " +
		"{http://a.test/admin [web] [anyone]}]"
	if got := fmt.Sprint(ListEndpoints(m.store.Snapshot())); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestARemovalThatUncoversAnOpenPathBlocksIt(t *testing.T) {
	const web = "web" + site + open + "/admin/hook"
	m := newMockSwarm(t)
	m.force(web + "; adm" + admin + login)

	got := m.apply(Change{Before: m.store.Snapshot(), Holder: "s", IsRemoval: true}, specsOf(web))
	const want = "[{a.test [web] [sign-in]} {a.test/admin/hook [web] [nobody (503, locked)]}]"
	list := fmt.Sprint(ListEndpoints(m.store.Snapshot()))
	if !strings.Contains(got, "blocked a.test/admin/hook") || list != want {
		t.Errorf("got %q and %s, want %s", got, list, want)
	}
}

func TestAnUndoKeepsTheExceptionsOfTheRoutesThatReturn(t *testing.T) {
	const closed = "web" + host + login + "; "
	const live, failed = closed + "hook" + site + "/hook", closed + "hook" + exception + "PathPrefix(`/hook`)"
	m := newMockSwarm(t)
	m.force(live)
	m.force(failed)

	m.write(m.store, StoreBeforeUndo(m.store.Snapshot(), "s", slices.Collect(maps.Values(specsOf(live))))...)
	m.update("hook" + site + "/hook")
	if got := m.listBlocked(); got != nil {
		t.Errorf("got a 503 at %q, want none", got)
	}
}

func TestAnotherBindAddressIsLockedInItsTurn(t *testing.T) {
	m := newMockSwarm(t)
	m.force("db 1:1" + local)
	m.force("pg 1:1" + at + "10.0.0.1")
	if got := findRecord(m.store.Snapshot(), "s").Items; len(got) != 1 || got[0].Exceptions != nil {
		t.Errorf("got %+v, want one lock without an exception, which would outlast an undo", got)
	}
}

func TestAnOpenPathWaitsForTheLoginAboveIt(t *testing.T) {
	const web = "web" + site + open + "/admin"
	m := newMockSwarm(t)
	m.force(web + "; adm" + admin + login)
	m.deploy("")

	c := Change{Before: m.store.Snapshot(), Holder: "s", MayReturn: func(string) bool { return true }}
	if got := m.apply(c, specsOf(web)); got != "blocked a.test/admin" {
		t.Errorf("got %q, want a 503 until adm is back", got)
	}
}

func BenchmarkJudgeAmongLocks(b *testing.B) {
	for _, size := range []int{10, 1000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			m := newMockSwarm(b)
			for i := range size {
				stack := fmt.Sprint("s", i)
				specs := specsOf(fmt.Sprintf("%s shoal.http=%[1]s.test %s=%[1]s", stack, cluster.LabelStack) + signIn)
				m.apply(Change{Before: m.store.Snapshot(), Holder: stack}, specs)
				m.apply(Change{Before: m.store.Snapshot(), Holder: stack}, specs) // this stores its lock
			}

			c := Change{Before: m.store.Snapshot(), Holder: "s", Services: []string{"web"}}
			m.deploy("web" + site + admin + login)
			c.After = m.store.Snapshot()
			for b.Loop() {
				Judge(c)
			}
		})
	}
}
