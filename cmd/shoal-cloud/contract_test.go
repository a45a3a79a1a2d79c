//go:build !race

// The race detector would compile the SDKs a second time, which takes minutes.

package main

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/lab/cloudtest"
	"shoal.dev/shoal/test/testsize"
)

// scenario is a command in some situation, and the end that it must reach.
type scenario struct {
	name string
	// before is the size of the swarm at first, if it exists. Its first manager has the volume "db" and a label.
	before  cloud.Size
	prepare func(*world) command
	// want is the result of describeEnd. buys counts the servers that may be bought, and extra those of them that may
	// exist beside the earlier servers at one time.
	want        string
	buys, extra int
}

func always(c command) func(*world) command { return func(*world) command { return c } }

const (
	smallManager = "ready manager t3.medium"
	smallWorker  = "ready worker t3.medium"
	withData     = " [db] ssd"
)

var scenarios = []scenario{
	{"create", nil, always(create(1, 1)), smallManager + "; " + smallWorker, 2, 2},
	{
		"replace the only server", size(1, 0),
		func(w *world) command { return replace(cloudtest.Large, w.nameOf(w.own()[0])) },
		"ready manager t3.large" + withData, 1, 1,
	},
	{
		"replace all", size(1, 1), always(replace(cloudtest.Large)),
		"ready manager t3.large" + withData + "; ready worker t3.large", 2, 1,
	},
	{
		"grow", size(1, 0), always(scale(size(3, 0), "")),
		smallManager + "; " + smallManager + "; " + smallManager + withData, 2, 2,
	},
	{
		"shrink", size(3, 1),
		func(w *world) command {
			w.own()[3].node.Volumes = []cloud.Volume{{Name: "files"}}
			return scale(size(1, 0), "")
		},
		smallManager + " [db files] ssd", 0, 0,
	},
	{
		"replace a lost manager", size(3, 0),
		func(w *world) command {
			name := w.nameOf(w.own()[2])
			w.own()[2].isDead = true
			return replace("", name).allowingData()
		},
		smallManager + "; " + smallManager + "; " + smallManager + withData, 1, 1,
	},
	{
		"restore", nil, always(order(cloud.Order{Size: size(1, 1), Purpose: cloud.ForRestore}, "")),
		smallManager + " restored; " + smallWorker + " restored", 2, 2,
	},
	// A drill whose result was lost is made again.
	{"drill", nil, always(order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForDrill}, "")), "", 2, 1},
	{"remove", size(1, 1), always(remove().allowingData()), "", 0, 0},
}

// setUp creates the swarm "prod", whose first manager has a volume and a label.
func (w *world) setUp(before cloud.Size) {
	if before != nil {
		w.must(create(before[cloud.Manager], before[cloud.Worker]))
		first := w.own()[0].node
		first.Volumes, first.label = []cloud.Volume{{Name: "db", LastBackup: "never"}}, "ssd"
	}
}

// play runs a scenario's command with a fault and, if that fails the command, once more.
func (s scenario) play(w *world, f *fault) {
	empty := w.account.List()
	w.setUp(s.before)
	c, earlier := s.prepare(w), len(w.hosts)
	w.mayLoseAll = s.want == ""

	_, err := w.run(c, f)
	if err != nil && !f.hasStruck() {
		w.t.Fatal(err)
	}
	if err != nil || (f.kills && f.hasStruck()) {
		w.must(c)
	}

	w.settle()
	if bought := len(w.hosts) - earlier; bought > s.buys || w.peak > earlier+s.extra {
		w.t.Errorf("%d servers were bought, and %d at once; want %d and %d", bought, w.peak-earlier, s.buys, s.extra)
	}

	if s.want == "" {
		w.wantAccount(empty)
	} else if got := w.describeEnd(); got != s.want {
		w.t.Errorf("the swarm is\n%s\nwant\n%s", got, s.want)
	}
}

func (w *world) wantAccount(want []string) {
	w.t.Helper()
	if got := w.account.List(); !slices.Equal(got, want) {
		w.t.Errorf("the account should have only:\n%s", strings.Join(want, "\n"))
	}
}

// describeEnd lists the members of "prod", after checking what must hold after every command.
func (w *world) describeEnd() string {
	report := w.list()
	if len(report.Advice) > 0 {
		w.t.Errorf("ls advises %q", report.Advice)
	}

	isManager := func(h *host) bool { return h != nil && h.isUp() && h.node.Role == cloud.Manager }
	if !isManager(w.contexts["prod"]) {
		w.t.Errorf("the context leads to %+v, want a manager", w.contexts["prod"])
	}
	if w.provider == cloud.Hetzner && !isManager(w.routes[report.Address]) {
		w.t.Errorf("the floating IP leads to %+v, want a manager", w.routes[report.Address])
	}

	if got := w.recorded[w.contexts["prod"].swarm]; w.provider == cloud.Hetzner && got != report.Address {
		w.t.Errorf("the swarm knows the address %q, want %s", got, report.Address)
	}

	counts := cloud.Size{}
	var members []string
	for _, m := range report.Members {
		if m.Server == nil || m.Node == nil {
			return fmt.Sprintf("one member is %+v", m)
		}

		counts[m.Server.Role]++
		members = append(members, w.describeMember(m))
	}

	recorded := fmt.Sprintf("_COMPLETE with %d managers and %d workers", counts[cloud.Manager], counts[cloud.Worker])
	isTrue := func(line string) bool {
		return strings.HasPrefix(line, "stack prod ") && strings.HasSuffix(line, recorded)
	}
	if w.provider == cloud.AWS && !slices.ContainsFunc(w.account.List(), isTrue) {
		w.t.Errorf("the stack is not %s", recorded)
	}

	slices.Sort(members)
	return strings.Join(members, "; ")
}

func (w *world) describeMember(m cloud.Member) string {
	s := w.contexts["prod"].swarm
	n := s.find(*m.Node)
	if keys := w.knownHosts[m.Server.Address]; slices.Contains(keys, n.host.firstKey) {
		w.t.Errorf("ssh still accepts the one-time key of %s", m.Server.Name)
	}

	words := []string{m.Status, string(n.Role), m.Server.Type}
	var volumes []string
	for _, v := range n.Volumes {
		volumes = append(volumes, v.Name)
	}
	if len(volumes) > 0 {
		words = append(words, fmt.Sprint(volumes), n.label)
	}
	if s.isRestored {
		words = append(words, "restored")
	}
	return strings.Join(words, " ")
}

func forEachProvider(t *testing.T, test func(t *testing.T, provider string)) {
	for _, provider := range providers {
		t.Run(provider, func(t *testing.T) { test(t, provider) })
	}
}

// sweep calls play with a fault at each call in turn, until the command makes no more calls.
func sweep(t *testing.T, provider string, template fault, play func(*world, *fault)) {
	for at := 1; !t.Failed(); at++ {
		f := template
		f.at = at
		inWorld(t, provider, func(w *world) { play(w, &f) })
		if t.Failed() {
			t.Logf("the fault was %+v", f)
		}
		if !f.hasStruck() {
			t.Logf("%d faults", at-1)
			return
		}
	}
}

// TestContract kills the client after each call that changes something, and loses each such response. At
// full size, it also does that for the calls that only read.
func TestContract(t *testing.T) {
	countsReads := testsize.IsFull()
	forEachProvider(t, func(t *testing.T, provider string) {
		for _, s := range scenarios {
			t.Run(s.name, func(t *testing.T) {
				sweep(t, provider, fault{kills: true, countsReads: countsReads}, s.play)
				sweep(t, provider, fault{countsReads: countsReads}, s.play)
			})
		}
	})
}

func TestRemoveCleansUpAfterAKilledCreate(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		sweep(t, provider, fault{kills: true}, func(w *world, f *fault) {
			empty := w.account.List()
			_, _ = w.run(create(1, 1), f) // it is killed
			w.settle()

			w.mayLoseAll = true
			w.must(remove().allowingAll())
			w.wantAccount(empty)
			if w.contexts["prod"] != nil {
				w.t.Error("the context is left")
			}
		})
	})
}

func TestDryRunsAndDeclinedPlansChangeNothing(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		for _, s := range scenarios {
			inWorld(t, provider, func(w *world) {
				w.setUp(s.before)
				c := s.prepare(w)
				w.settle()
				before, f := w.account.List(), &fault{}

				c.dryRun = true
				if report, err := w.run(c, f); err != nil || len(report.Plan) == 0 {
					w.t.Errorf("%s: the dry run has the plan %q, %v", s.name, report.Plan, err)
				}

				c.dryRun, c.declines = false, true
				if _, err := w.run(c, f); err == nil || f.calls > 0 {
					w.t.Errorf("%s: got %v after %d changes, want a refusal after none", s.name, err, f.calls)
				}
				w.wantAccount(before)
			})
		}
	})
}

// wantFailure runs a command whose error must have all of the words.
func (w *world) wantFailure(c command, f *fault, words ...string) {
	w.t.Helper()
	_, err := w.run(c, f)
	for _, word := range words {
		if got := strings.Join(strings.Fields(fmt.Sprint(err)), " "); !strings.Contains(got, word) {
			w.t.Errorf("got %v, want %q in it", err, word)
		}
	}
}

func TestRefusalsChangeNothing(t *testing.T) {
	strand := func(c command) func(*world) command {
		return func(w *world) command {
			w.own()[1].node.stranded = []string{"volume cache"}
			return c
		}
	}
	silence := func(c command) func(*world) command {
		return func(w *world) command {
			w.own()[0].isDead = true
			return c
		}
	}
	protect := func(w *world) command {
		w.own()[0].swarm.protected = []string{"shop"}
		return remove().allowingData()
	}
	pin := func(w *world) command {
		w.own()[0].swarm.pinned = []string{"shop_db"}
		return scale(size(1, 0), "")
	}

	rows := []struct {
		prepare func(*world) command
		words   []string
	}{
		{strand(replace(cloudtest.Large)), []string{"volume cache", "--allow data"}},
		{strand(scale(size(1, 0), "")), []string{"volume cache", "--allow data"}},
		{always(remove()), []string{"volume db (last backup: never)", "--allow data"}},
		{pin, []string{"constraints of shop_db"}},
		{protect, []string{"shoal stack unprotect shop"}},
		{silence(scale(size(1, 0), "").allowingData()), []string{"does not answer"}},
		{silence(replace(cloudtest.Large).allowingData()), []string{"does not answer"}},
		{silence(remove()), []string{"cannot be checked", "--allow data"}},
		{silence(remove().allowingData()), []string{"protected stacks", "shoal cloud rm --allow data,protected prod"}},
		{always(remove().allowingData().by("a stranger")), []string{"refuses", "--allow data,protected"}},
		{always(create(1, 1).by("a stranger")), []string{"refuses", "shoal cloud key add"}},
		{silence(order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForRestore}, "")), []string{"off in the"}},
		{always(replace(cloudtest.Arm)), []string{"another kind of CPU"}},
		{always(replace("t3.typo")), []string{"t3.typo", cloudtest.Small}},
		{always(replace("", "prod-2")), []string{`no server "prod-2"`}},
		{always(replace("", "")), []string{`no server ""`}},
		{always(scale(size(2, 0), "")), []string{"1, 3 or 5"}},
		{always(order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForDrill}, "")), []string{"choose another name"}},
		{always(order(cloud.Order{Size: size(1, 0), Purpose: cloud.ForRestore}, "")), []string{"choose another name"}},
	}
	forEachProvider(t, func(t *testing.T, provider string) {
		for _, row := range rows {
			inWorld(t, provider, func(w *world) {
				w.setUp(size(1, 1))
				f := &fault{}
				w.wantFailure(row.prepare(w), f, row.words...)
				if f.calls > 0 {
					w.t.Errorf("the refusal %q came after %d changes", row.words, f.calls)
				}
			})
		}
	})
}

func TestSoldOutType(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		reason := map[string]string{cloud.AWS: "sufficient capacity", cloud.Hetzner: "sold out"}[provider]
		inWorld(t, provider, func(w *world) {
			empty := w.account.List()
			w.wantFailure(order(cloud.Order{Size: size(1, 0)}, cloudtest.SoldOut), &fault{}, reason)
			w.must(remove())
			w.wantAccount(empty)

			w.setUp(size(1, 0))
			name := w.nameOf(w.own()[0])
			w.wantFailure(replace(cloudtest.SoldOut, name), &fault{}, reason, "may bill: server "+name)
			w.must(replace(cloudtest.Large, name))

			w.wantFailure(scale(size(1, 1), cloudtest.SoldOut), &fault{}, reason)
			w.must(scale(nil, ""))
			w.settle()
			if got, want := w.describeEnd(), "ready manager t3.large"+withData; got != want || len(w.hosts) != 3 {
				w.t.Errorf("the swarm is %q after %d purchases, want %q after 2", got, len(w.hosts)-1, want)
			}
		})
	})
}

func TestTwoClientsBuyOneSwarm(t *testing.T) {
	forEachProvider(t, func(t *testing.T, provider string) {
		inWorld(t, provider, func(w *world) {
			o := cloud.Order{Name: "prod", Location: "lab1", Size: size(1, 1), SSHKey: makeKey("the user")}
			o.Types = map[cloud.Role]string{cloud.Manager: cloudtest.Small, cloud.Worker: cloudtest.Small}

			var wg sync.WaitGroup
			for range 2 {
				wg.Go(func() {
					p, err := w.open(&fault{})(w.t.Context(), cloud.Account{Provider: provider})
					if err == nil {
						err = p.Provide(w.t.Context(), o)
					}
					w.t.Log(err) // one may lose
				})
			}
			wg.Wait()

			w.must(create(1, 1))
			if got, want := w.describeEnd(), smallManager+"; "+smallWorker; got != want || len(w.hosts) != 3 {
				w.t.Errorf("the swarm is %q after %d purchases, want %q after 2", got, len(w.hosts)-1, want)
			}
		})
	})
}
