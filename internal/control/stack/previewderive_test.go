package stack_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/stack/previewpolicy"
)

func usingPIDs(count int) string {
	return onTask(fmt.Sprintf(`"Resources":{"Limits":{"Pids":%d}}`, count))
}

const publishedWebPort = `"EndpointSpec":{"Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":8123}]}`

func TestTheManagerDerivesAPreview(t *testing.T) {
	private := publishedWebPort + "," + label("shoal.publish.from", "203.0.113.7")
	listed := label("shoal.egress", "10.0.0.5")
	traefik := router("r", "rule", "Host(`shop.test`)")
	guarded := traefik + "," + router("r", "middlewares", "office") + "," +
		label("traefik.http.middlewares.office.ipallowlist.sourcerange", "203.0.113.7")
	const rule = "traefik.http.routers.shop--a_r.rule"

	for name, c := range map[string]struct{ parent, submitted, label, want string }{
		"a public port":          {publishedWebPort, publishedWebPort, "shoal.http", "web-a.preview.test=80"},
		"a private port":         {private, private, "shoal.http", ""},
		"a kept allowlist":       {guarded, guarded, rule, "Host(`web-a.preview.test`)"},
		"no egress list":         {scaledTo(3), scaledTo(3), "shoal.egress", "public"},
		"a dropped egress list":  {listed, scaledTo(1), "shoal.egress", "none"},
		"a replaced egress list": {listed, label("shoal.egress", "public"), "shoal.egress", "none"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPreviewSwarm(t)
			w.putService("shop_web", c.parent)

			sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop--a_web", c.submitted)})
			w.want(errorOf(w.SubmitStack(w.holding("previewer:shop"), "shop--a", sub)), "")

			snap := w.Replica()
			s, _ := snap.ServiceByName("shop--a_web")
			if s.Spec.Labels[c.label] != c.want || s.Replicas() != 1 || len(cluster.PortsOf(&s.Spec)) > 0 {
				t.Errorf("got %+v, want one replica without ports, and %s=%s", s.Spec, c.label, c.want)
			}

			again, lost := previewpolicy.Preview(snap, snap.Preview("shop--a"), []swarm.ServiceSpec{s.Spec})
			if !reflect.DeepEqual(again[0], s.Spec) || len(lost[s.Spec.Name]) > 0 {
				t.Errorf("deriving it again gives %+v and loses %q, want no change", again[0], lost)
			}
		})
	}
}

func TestARenamedServiceKeepsItsEgressListInAPreview(t *testing.T) {
	for name, c := range map[string]struct {
		others, kept []string
		image, want  string
	}{
		"a rename":            {want: "none"},
		"a further service":   {others: []string{"shop--a_w"}, want: "public"},
		"a deploy of only it": {kept: []string{"shop--a_w"}, want: "public"},
		"another program":     {image: "other:1", want: "none"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPreviewSwarm(t)
			w.putService("shop_w", label("shoal.egress", "none"))

			sub := shoalapi.Submission{Keep: c.kept}
			for _, name := range append(c.others, "shop--a_worker") {
				sub.Services = append(sub.Services, shoalapi.SubmittedService{Spec: w.specWith(name, scaledTo(1))})
			}
			if c.image != "" {
				sub.Services[0].Spec.TaskTemplate.ContainerSpec.Image = c.image
			}
			w.want(errorOf(w.SubmitStack(w.holding("previewer:shop"), "shop--a", sub)), "")

			s, _ := w.Replica().ServiceByName("shop--a_worker")
			if got := s.Spec.Labels[cluster.LabelEgress]; got != c.want {
				t.Errorf("got the egress list %q, want %q", got, c.want)
			}
		})
	}
}

func TestAPreviewsCopyOfAnExternalNetworkStaysInternal(t *testing.T) {
	w := newPreviewSwarm(t)
	sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop--a_web", scaledTo(1))})
	for name, isInternal := range map[string]bool{"closed": true, "open": false, "older": true} {
		n := &cluster.Network{}
		n.ID, n.Spec.Name, n.Spec.Internal = name+"id", name, isInternal
		w.put(store.Create(n))

		own := network.CreateRequest{Name: "shop--a_" + name, Driver: "overlay", Labels: inStack("shop--a")}
		sub.Networks = append(sub.Networks, own)
		if name == "older" {
			w.want(errorOf(w.Control.CreateNetwork(w.root, own)), "")
		}
		w.putService("shop_"+name, onTask(`"Networks":[{"Target":"`+n.ID+`"}]`))
	}

	out, err := w.SubmitStack(w.holding("previewer:shop"), "shop--a", sub)
	w.want(err, "")
	if !strings.Contains(fmt.Sprint(warningsOf(out.Findings)), "network shop--a_older gives outbound access") {
		t.Errorf("got the warnings %q, want one on the network that exists", warningsOf(out.Findings))
	}
	for name, want := range map[string]bool{"shop--a_closed": true, "shop--a_open": false} {
		if n, _ := w.Replica().NetworkByName(name); n.Spec.Internal != want {
			t.Errorf("network %s: got internal %t, want %t", name, n.Spec.Internal, want)
		}
	}
}

func TestAnExternalNetworkStaysInternalWhileProductionIsDown(t *testing.T) {
	for name, c := range map[string]struct {
		parentHasOwn, want bool
	}{
		"production is down":               {want: true},
		"production's own has such a name": {parentHasOwn: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPreviewSwarm(t)
			closed := network.CreateRequest{Name: "closed", Driver: "overlay", Internal: true}
			w.want(errorOf(w.Control.CreateNetwork(w.root, closed)), "")
			if c.parentHasOwn {
				own := network.CreateRequest{Name: "shop_closed", Driver: "overlay", Labels: inStack("shop")}
				w.want(errorOf(w.Control.CreateNetwork(w.root, own)), "")
			}

			sub := stackOf(shoalapi.SubmittedService{Spec: w.specWith("shop--a_web", scaledTo(1))})
			copied := network.CreateRequest{Name: "shop--a_closed", Driver: "overlay", Labels: inStack("shop--a")}
			sub.Networks = append(sub.Networks, copied)
			out, err := w.SubmitStack(w.holding("previewer:shop"), "shop--a", sub)
			w.want(err, "")

			n, _ := w.Replica().NetworkByName("shop--a_closed")
			if n.Spec.Internal != c.want ||
				strings.Contains(fmt.Sprint(warningsOf(out.Findings)), "is internal") != c.want {
				t.Errorf("got internal %t and the warnings %q, want %t", n.Spec.Internal, out.Findings, c.want)
			}
		})
	}
}

// putService stores a service without any check, as an older version may have.
func (w *twoStacks) putService(name, settings string) {
	w.put(store.Create(&cluster.Service{Service: swarm.Service{ID: name, Spec: w.specWith(name, settings)}}))
}

// putVolumeUser gives the stack shop a service with a volume of the same name.
func (w *twoStacks) putVolumeUser(short, dumpHook string) {
	name := "shop_" + short
	w.putService(name, withVolume(name, ""))

	v := &cluster.Volume{ID: name, Name: name, Home: "w1"}
	v.Owners, v.Users = []string{"stack shop"}, []cluster.VolumeUser{{Service: name, Slot: 1}}
	v.Settings.Backup.Before = dumpHook
	w.put(store.Create(v))
}

func TestPreviewsCopyOnlyListedVolumes(t *testing.T) {
	w := newPreviewSwarm(t)
	rules := previewRules
	rules.Scrub = map[string]string{"db": "true"}
	rehearse := func(name, want string) {
		t.Helper()
		w.want(w.SetPreviewRules(w.root, "shop", rules), "")
		p, err := w.OpenPreview(w.root, shoalapi.PreviewRequest{Parent: "shop", Name: name, IsRehearsal: true})
		w.want(err, "")

		got := fmt.Sprint("copied", p.Copied, " unscrubbed", p.Unscrubbed, " dumps", p.Dumps, " later", p.Unlisted)
		if got = strings.ReplaceAll(got, p.ID+"_", ""); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}

	w.putVolumeUser("db", "")
	w.putVolumeUser("uploads", "")
	w.putVolumeUser("dump", "pg_dumpall")
	w.want(w.SetPreviewRules(w.root, "shop", rules), "")

	w.putVolumeUser("late", "")
	rules.Volumes = []string{"late"} // only the swarm sets it
	rehearse("b", "copied[db uploads] unscrubbed[uploads] dumps[shop_dump] later[shop_late]")

	rules.Scrub = map[string]string{"db": "true", "late": "true", "dump": "true"}
	w.wantOutcome("add --copy", func() error { return w.SetPreviewRules(w.root, "shop", rules) })
	rules.Copy = []string{"typo"}
	w.wantOutcome("mounts no volume", func() error { return w.SetPreviewRules(w.root, "shop", rules) })

	rules.Copy, rules.Empty = []string{"shop_late", "dump"}, []string{"uploads"}
	rehearse("c", "copied[db dump late] unscrubbed[dump] dumps[] later[]")
}

func TestALaterDumpHookTakesAVolumeOffTheList(t *testing.T) {
	w := newPreviewSwarm(t)
	w.putVolumeUser("db", "")
	w.putVolumeUser("dump", "")

	rules := previewRules
	rules.Scrub = map[string]string{"db": "true"}
	w.want(w.SetPreviewRules(w.root, "shop", rules), "")

	dump, _ := store.Get[*cluster.Volume](w.Replica(), "shop_dump")
	dump = cluster.ShallowCopy(dump)
	dump.Settings.Backup.Before = "pg_dumpall"
	w.put(store.PutBoth(dump))

	shown, err := w.PreviewRules(w.root, "shop")
	w.want(err, "")
	if got := fmt.Sprint(shown.Volumes); got != "[db]" {
		t.Errorf("got the volumes %s, want only db", got)
	}
}

func TestOnlyAPreviewsOperatorsGetItsPassword(t *testing.T) {
	w := newPreviewSwarm(t)
	password := w.Replica().Preview("shop--a").Password()

	for grant, want := range map[string]string{"previewer:shop": password, "operator:shop": password, "viewer": ""} {
		p, err := w.Preview(w.holding(cluster.Grant(grant)), "shop--a")
		w.want(err, "")
		if p.Login != cluster.PreviewPassword || p.Password != want || (want == "" && p.Mark != "") {
			t.Errorf("%s: got the login %q with the password %q and the mark %q, want %q",
				grant, p.Login, p.Password, p.Mark, want)
		}
	}
}

func TestAPreviewerCannotRemoveAnInheritedEgressList(t *testing.T) {
	w := newPreviewSwarm(t)
	previewer, closed := w.holding("previewer:shop"), label("shoal.egress", "none")
	w.putService("shop_web", closed)
	w.want(w.deploy(previewer, "shop--a_web", closed), "")
	w.wantOutcome("outbound access", func() error { return w.deploy(previewer, "shop--a_web") })
}

func TestAnOlderPreviewsDumpIsNamed(t *testing.T) {
	w := newPreviewSwarm(t)
	w.putVolumeUser("dump", "pg_dumpall")

	old := cluster.ShallowCopy(w.Replica().Preview("shop--a"))
	old.Copied = []string{"shop--a_dump"}
	w.put(store.PutSpec(old))

	p, err := w.Preview(w.root, old.ID)
	w.want(err, "")
	if want := "shop--a holds a copy of production's dump"; !strings.Contains(fmt.Sprint(p.Warnings), want) {
		t.Errorf("got the warnings %q, want %q", p.Warnings, want)
	}
}

func TestProductionDoesNotWaitForAPreviewsRoom(t *testing.T) {
	w := newPreviewSwarm(t)
	w.want(w.setPolicy(fivePIDs), "")
	taskOf := func(stack string) *cluster.Task {
		task := &cluster.Task{}
		task.Labels, task.Spec = inStack(stack), w.specWith(stack+"_web", usingPIDs(3)).TaskTemplate
		return task
	}

	for _, c := range []struct {
		running, next string
		waits         bool
	}{{"shop--a", "shop", false}, {"shop", "shop--a", true}, {"shop--a", "shop--a", true}, {"shop", "shop", true}} {
		ledger := policy.NewLedger(w.Replica())
		ledger.Add(taskOf(c.running))
		if reason := ledger.WaitReason(taskOf(c.next)); (reason != "") != c.waits {
			t.Errorf("%+v: got the reason %q", c, reason)
		}
	}
}
