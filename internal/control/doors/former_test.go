package doors

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/cluster"
)

// history is a stack that remembers its former services.
type history struct {
	specs  map[string]swarm.ServiceSpec
	former []cluster.FormerService
}

func (h *history) list() *Doors { return List(nil, h.specs).WithFormer(h.former) }

// plan returns the list after a deploy with --prune.
func (h *history) plan(services string) *Doors {
	known, next := ListExpected(h.former), specsOf(services)
	maps.Copy(known, h.specs)
	isDropped := func(name string) bool { return next[name].Name == "" }
	return List(nil, next).WithDropped(filter(slices.Collect(maps.Keys(known)), isDropped))
}

func (h *history) remove(names ...string) {
	for _, name := range names {
		rest := maps.Clone(h.specs)
		delete(rest, name)
		h.former, h.specs = Remember(h.list(), List(nil, rest), true), rest
	}
}

// play makes the steps between bars, which are "down", "rm NAME" or a deploy. It returns what the last deploy opens.
func (h *history) play(steps string) (opened string) {
	for step := range strings.SplitSeq(steps, "|") {
		switch name, isRemoval := strings.CutPrefix(step, "rm "); {
		case step == "down":
			h.remove(slices.Sorted(maps.Keys(h.specs))...)
		case isRemoval:
			h.remove(name)
		default:
			before, after := h.list(), h.plan(step)
			opened = summarize(FindOpenings(before, after)) + strings.Join(FindMovesToHostNetwork(before, after), " ")
			h.former, h.specs = Remember(before, after, false), after.specs
		}
	}
	return opened
}

func TestARemovalInBetweenChangesNoVerdict(t *testing.T) {
	for _, c := range changes {
		if got := new(history).play(c.before + "|down|" + c.after); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestALeftoverHidesNoRename(t *testing.T) {
	for _, c := range []change{
		{"a site", "adm" + site + signIn, "office image=adm shoal.http=b.test", "b.test: sign-in"},
		{"a port", "db 1:1" + local, "pg image=db 2:1", "2/tcp: bind address"},
		{"the same with its address", "db 1:1" + local, "pg image=db 2:1" + local, ""},
		{"another program", "db 1:1" + local, "web 2:1", ""},
	} {
		before, after := listOf(c.before), listOf(c.before+";"+c.after)
		if got := summarize(FindOpenings(before, after.WithDropped([]string{before.All[0].Owner}))); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
		if got := summarize(FindOpenings(before, after)); got != "" {
			t.Errorf("%s, while the files have both services: got %q, want nothing", c.name, got)
		}
	}
}

func TestSeveralSteps(t *testing.T) {
	const (
		db       = "db 1:1" + local
		debugged = "web 80:80 9:9 shoal.publish.address.9=127.0.0.1"
		split    = "web" + site + "; adm" + admin + login
	)

	for _, c := range []struct{ name, steps, want string }{
		{"a port that returns wider", db + "|db|db 1:1", "1/tcp: bind address"},
		{"the same under another number", db + "|db|db|db 2:1", "2/tcp: bind address"},
		{"the same in another service", db + "|web|web; pg 1:5", "1/tcp: bind address"},
		{"an allowlist", "db 1:1" + private + "|db|db 1:1", "1/tcp: IP allowlist"},
		{"a site that returns open", "web" + site + signIn + "|web|web" + site, "a.test: sign-in"},
		{"a removed service's path", split + "|rm adm|web" + site + "; adm" + admin, "a.test/admin: login m"},
		{"two ports, one by one", "db 1:1 2:2" + local + "|db 2:2" + local + "|db|db 1:1 2:2",
			"1/tcp: bind address; 2/tcp: bind address"},
		{"a deploy that has created nothing", db + "|down|job|down|db 1:1", "1/tcp: bind address"},
		{"the host's network", db + "|db network=host", "db"},
		{"the same for a login", "web" + host + login + "|web network=host" + host + login, "web"},
		{"the same after down, and renamed", db + "|down|pg image=db network=host", "pg"},

		{"a port that returns as it was", db + "|db|" + db, ""},
		{"a port that was opened since", db + "|db|db 1:1|db|db 1:1", ""},
		{"the same with down", db + "|down|db 1:1|down|db 1:1", ""},
		{"a third number for an opened port", db + "|db 2:1|db 3:1", ""},
		{"a new port after a debugger's has gone", debugged + "|web 80:80|web 80:80 81:81", ""},
		{"the same with down", debugged + "|web 80:80|down|web 80:80 81:81", ""},
		{"a new site after a signed-in one has gone", "adm image=app" + site + signIn + "; db|db|" +
			"db; blog image=app shoal.http=b.test", ""},
		{"a further host after a closed one has gone", "web shoal.http=b.test" + host + login +
			"|web shoal.http=b.test|web shoal.http=b.test,c.test", ""},
		{"a login that was dropped before", split + "|web" + site + "|down|web" + site, ""},
		{"the same during down", split + "|down|web" + site + "|down|web" + site, ""},
		{"the same by hand", split + "|rm adm|web" + site, ""},
		{"an open port on the host's network", "web 80:80" + host + login + "|web network=host", ""},
		{"a service that was on it", "web network=host" + host + login + "|down|web network=host" + host + login, ""},
	} {
		if got := new(history).play(c.steps); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// Whatever a stack has been through, its file must deploy again without a word, also after `compose down`.
func TestAnUnchangedFileOpensNothingAfterAnyHistory(t *testing.T) {
	steps := []string{"down"}
	for _, c := range changes {
		steps = append(steps, c.before, c.after)
	}

	rapid.Check(t, func(t *rapid.T) {
		h, file := new(history), rapid.SampledFrom(steps[1:]).Draw(t, "file")
		h.play(strings.Join(append(rapid.SliceOfN(rapid.SampledFrom(steps), 0, 4).Draw(t, "steps"), file), "|"))
		if rapid.Bool().Draw(t, "down") {
			h.remove(rapid.Permutation(slices.Sorted(maps.Keys(h.specs))).Draw(t, "order")...)
		}

		if got := h.play(file); got != "" {
			t.Fatalf("got the openings %q, want none", got)
		}
	})
}

func TestAnOpenStackLeavesNothingBehind(t *testing.T) {
	h := new(history)
	h.play("web 1:1" + local + "; job|down|web 1:1" + site + "; job|down")
	if h.former != nil {
		t.Errorf("got %+v, want nothing", h.former)
	}
}

func TestCompareBorrowers(t *testing.T) {
	const (
		list   = " traefik.http.middlewares.m.ipallowlist.sourcerange="
		narrow = "infra" + list + "10.0.0.0/24"
		wide   = "infra" + list + "10.0.0.0/8"
		user   = "shop" + host + uses + "m"
		chain  = " traefik.http.middlewares.c.chain.middlewares="
	)

	for _, c := range []struct{ name, before, after, others, want string }{
		{"a wider list", narrow, wide, user, "a.test: IP allowlist m"},
		{"one that its definer uses", narrow + admin + uses + "m", wide + admin + uses + "m", user,
			"a.test: IP allowlist m"},
		{"one that returns", narrow + "|infra", wide, user, "a.test: IP allowlist m"},
		{"the same after down", narrow + "|down", wide, user, "a.test: IP allowlist m"},
		{"one in the other's chain", narrow, wide, "shop" + host + uses + "c" + chain + "m", "a.test: IP allowlist m"},
		{"a shorter chain", narrow + chain + "m,z", narrow + chain + "z", "shop" + host + uses + "c",
			"a.test: IP allowlist m"},
		{"another user", "infra" + host + login, "infra" + host + login + asBob, user, "a.test: login m"},

		{"a narrower list", wide, narrow, user, ""},
		{"a removed one, without which the route serves nobody", narrow, "infra", user, ""},
		{"a new one", "infra", wide, user, ""},
		{"one that nobody uses", narrow, wide, "shop" + host, ""},
		{"one of the same name", narrow, wide, user + list + "10.0.0.0/24", ""},
	} {
		h := new(history)
		h.play(c.before)

		others := func() map[string]swarm.ServiceSpec { return specsOf(c.others) }
		if got := summarize(CompareBorrowers(h.list(), h.plan(c.after), others, nil).Openings); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

// The whole host is the most similar way to the new path, but it has gone long ago, and so says nothing.
func TestARetiredRouteDoesNotHideTheOtherWays(t *testing.T) {
	const port = "web 8100:80" + private
	const wholeHost, newPath = " shoal.http=b.test" + signIn, " shoal.http=a.test/admin"
	const hooks = host + "&&PathPrefix(`/admin/hooks`)" + login

	want := new(history).play(port + hooks + "|down|" + port + hooks + newPath)
	got := new(history).play(port + hooks + wholeHost + "|" + port + hooks + "|down|" + port + hooks + newPath)
	if got != want || got == "" {
		t.Errorf("got %q, want %q, as without the retired route", got, want)
	}
}
