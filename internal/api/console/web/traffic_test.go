package web_test

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/verdict"
	"shoal.dev/shoal/lab/browser"
)

const day = 24 * 60 // in minutes

func (v inventory) sites() wire.Sites {
	nodes := list(min(v.nodes, v.others), func(i int) cluster.EdgeNode {
		return cluster.EdgeNode{ID: id(i), Hostname: v.node(i).Name, Problem: map[int]string{4: "the node is down"}[i]}
	})

	sites := wire.Sites{Enabled: v.nodes > 0, Nodes: nodes, Sites: map[string]cluster.EdgeRoute{}}
	for _, site := range list(min(v.services, 2*v.others), v.site) {
		sites.Sites[site.Host+" "+site.Path] = site
	}
	return sites
}

func (v inventory) site(i int) cluster.EdgeRoute {
	s := v.service([]int{2, 0, 7, 5, 8, 9}[i%6] + i/6*10)
	site := cluster.EdgeRoute{
		Host: v.name(i, "shop", "api", "help", "intranet", "beta", "status") + ".example.org", Path: "/",
		Service: s.Name, Running: uint64(s.Running), Desired: uint64(s.Desired), Certificate: cluster.CertificateValid,
		CertificateSource: cluster.CertificateOrdered, NotAfter: ago(-70 * day), NextOrder: ago(-40 * day),
	}

	switch i % 6 {
	case 1:
		site.Path, site.InMaintenance = "/v2", true
	case 2:
		site.RequiresSignIn = true
	case 3:
		site.CertificateSource, site.Issuer, site.NextOrder = cluster.CertificateOwn, "Example CA", time.Time{}
	case 4:
		site.Certificate, site.NotAfter, site.NextOrder = cluster.CertificateWaiting, time.Time{}, ago(-12)
		site.CertificateProblem = site.Host + " does not resolve: add an A record for 192.0.2.11"
		site.Problems = []string{site.CertificateProblem + "; next order in 12m0s"}
	case 5:
		site.Certificate, site.Running = cluster.CertificateNone, 0
	}
	return site
}

func figures(tasks int, perSecond, errorShare usage.Value) shoalapi.RequestFigures {
	return shoalapi.RequestFigures{
		Tasks: tasks, Requests: uint64(60 * perSecond), PerSecond: perSecond, ErrorShare: errorShare,
		P50: 0.012, P95: 0.048, P99: 1.3,
	}
}

func (v inventory) requests() shoalapi.Requests {
	scale := usage.Value(v.others) / 3
	return shoalapi.Requests{Seconds: 60, Services: list(min(v.services, 2*v.others), func(i int) shoalapi.ServiceRequests {
		rate, errors := []usage.Value{41, 120, 0.4, 7, 2, 1}[i%6], []usage.Value{0.002, 0, 0, 0.012, 0, 1}[i%6]
		return shoalapi.ServiceRequests{
			Name: v.site(i).Service, RequestFigures: figures(v.others, rate*scale, errors),
			Versions: []shoalapi.VersionRequests{
				{Version: "3f9a1c", RequestFigures: figures(v.others, 31*scale, 0.001)},
				{Version: "b07e22", Current: true, Canary: true, RequestFigures: figures(1, 10*scale, 0.006)},
			},
		}
	})}
}

// canaryService returns a service behind the edge, whose update is on trial.
func (v inventory) canaryService() wire.Service {
	s := wire.Service{ServiceRow: v.service(2), UpdatedAt: ago(2), Deploys: []time.Time{ago(2)}, Can: allActions}
	s.State, s.Routed, s.Update = "canary", true, "update in progress: 1 canary waits for promotion"
	s.Trial = &wire.Trial{StartedAt: ago(2), Tasks: 1, Share: 0.25, Image: strings.Replace(s.Image, "3.6", "3.7", 1)}
	s.Tasks = byID(v.others*4/3, func(i int) wire.TaskRow {
		t := v.task(4 * i)
		t.Name, t.Canary = fmt.Sprint(s.Name, ".", i+1), i == 3
		return t
	})
	return s
}

func (v inventory) canary() cluster.CanaryProgress {
	p := cluster.CanaryProgress{Canary: cluster.Canary{StartedAt: ago(2)}, PromoteAfter: 5 * time.Minute}
	if v.others == 0 {
		p.Standing.Why = "a canary does not run"
		return p
	}

	n := uint64(v.others)
	p.Running, p.Standing = 1, verdict.Standing{
		Canary:    verdict.Side{Requests: 370 * n, Errors: 2, Timed: 270 * n, Slow: 4},
		Old:       verdict.Side{Requests: 1130 * n, Errors: 4, Timed: 820 * n, Slow: 11},
		SlowAbove: 128 * time.Millisecond,
		Watched:   110 * time.Second,
	}
	return p
}

func (v inventory) volume(i int) wire.VolumeRow {
	s := v.service(1 + i/3*5)
	name := s.Stack + "_" + v.name(i, "db", "uploads", "cache", "tickets", "search", "mail")
	vol := cluster.VolumeStatus{
		ID: id(i), Name: name, Ref: name, Home: v.node(i % 4).Name, Size: int64(1+i*7%11) * 9e8,
		Services: []string{s.Name}, Settings: cluster.VolumeSettings{Copies: 1},
		Copies: []cluster.CopyStatus{{Node: v.node((i + 1) % 4).Name, At: ago(2)}},
	}

	switch i % 6 {
	case 0, 1:
		vol.Backup.Place, vol.Backup.Saved.At, vol.Backup.Tested.At = "offsite", ago(400), ago(3*day)
	case 2:
		vol.Settings.Copies, vol.Copies = 0, nil
	case 3:
		move := cluster.VolumeMove{Source: cluster.SourceHome, Step: cluster.StepCopying, Since: ago(3)}
		vol.Moving = &cluster.MoveStatus{VolumeMove: move, Node: v.node(1).Name}
	case 4:
		vol.Home, vol.Lost = v.node(4).Name, true
		vol.Problems = []cluster.VolumeProblem{{Kind: cluster.VolumeLost, Text: fmt.Sprintf(
			"volume %[1]s is on %[2]s, which is down. Bring it back, or go on with a copy: shoal volume recover %[1]s",
			name, vol.Home)}}
	}
	return wire.VolumeRow{VolumeStatus: vol, Stack: s.Stack}
}

func (v inventory) image(i int) wire.ImageRow {
	s := v.service(i / 2)
	name := "swarm.alt/" + strings.Replace(s.Name, "_", "/", 1)
	image := wire.ImageRow{
		ID: fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(id(i)))), Names: []string{name}, Stack: s.Stack,
		Size: int64(1+i/2*5%7) * 6e7, CreatedAt: ago(18 + i*700), Platforms: []string{"linux/amd64"},
		Copies: 3, WantedCopies: 3, Nodes: list(3, func(n int) string { return v.node(n).Name }),
		Services: []string{s.Name}, Revisions: 1 + i%3, Current: i%2 == 0,
	}
	image.Reference = name + "@" + image.ID

	switch i % 6 {
	case 4:
		image.Copies, image.Nodes = 2, image.Nodes[:2]
		image.Problem = "has 2 of 3 copies: waiting for " + v.node(4).Name
	case 5:
		image.Names = []string{name + ":3.7", name + ":next"}
		image.Pushed, image.Services, image.Revisions = true, nil, 0
	}
	return image
}

// trafficViews returns the views of sites, requests, volumes and images.
func (v inventory) trafficViews() map[string]any {
	n := min(v.services, 2*v.others)
	return map[string]any{
		"sites":            v.sites(),
		"requests":         v.requests(),
		"service/shop_web": v.canaryService(),
		"canary":           v.canary(),
		"volumes":          wire.Volumes{Volumes: byID(n, v.volume), Places: []string{"offsite"}, Can: allActions},
		"backups":          v.backups(n),
		"progress/sizes":   wire.Progress{},
		"progress/moves":   wire.Progress{Bytes: map[string]int64{id(3): 4e9}},
		"images":           wire.Images{Images: byID(n, v.image)},
	}
}

func TestSiteLeadsToItsLog(t *testing.T) {
	server := serve(t, typical.state())
	p := browser.Start(t).Open(t, server.url, browser.Options{})
	p.See("problems need attention")
	p.Type("gt")
	p.Press("Log of api.example.org/v2")
	p.See("150 lines")

	const want = "stream:access service:shop_api host=api.example.org"
	if got := server.current().logQueries; !strings.Contains(got[len(got)-1], want) {
		t.Errorf("got the queries %q, want %q", got, want)
	}
}

func TestCanaryIsFollowedAndPromoted(t *testing.T) {
	server := serve(t, typical.state())
	p := browser.Start(t).Open(t, server.url+"#/service/shop_web", browser.Options{})
	p.See("1,110")

	later := typical.canary()
	later.Standing.Canary.Requests = 2222
	server.update(func(s *state) { s.views["canary"] = later })
	p.See("2,222")

	p.Press("Promote shop_web", "Promote")
	p.SeeMessage("Applied promote")
	if got := server.current().applied[0]; got.Target != "shop_web" || got.Basis != ago(2).Format(time.RFC3339) {
		t.Errorf("got %+v, want the service and the start of its trial", got)
	}
}

func TestRuleFormOffersEveryMeasure(t *testing.T) {
	server := serve(t, typical.state())
	p := browser.Start(t).Open(t, server.url+"#/alerts", browser.Options{})
	p.Press("Add a rule")
	p.Fill("Name", "slow")

	offers := func(kind usage.Kind) {
		t.Helper()
		names := list(len(kind.AllMeasures()), func(i int) string { return kind.AllMeasures()[i].String() })
		p.Until(fmt.Sprintf(`[...document.querySelector("[name=measure]").options].map((o) => o.value).sort().join()
			=== %q.split(",").sort().join()`, strings.Join(names, ",")))
	}
	offers(usage.Services)

	p.Fill("Matching name", "shop_*")
	p.Type("\tLatency, p95\t\t500ms")
	p.Press("Save")
	p.SeeMessage("Applied add-rule")
	if got := server.current().applied[0].Rule; got.Service != "shop_*" || got.Above != "p95=500ms" {
		t.Errorf("got %+v, want shop_* above p95=500ms", got)
	}

	p.Press("Add a rule")
	p.Fill("Name", "full")
	p.Type("\tNodes")
	offers(usage.Nodes)
}

// backups describes the records, the images and n volumes.
func (v inventory) backups(n int) shoalapi.BackupStatus {
	var s shoalapi.BackupStatus
	for _, kind := range []string{"records", "images"} {
		s.Parts = append(s.Parts, shoalapi.BackupPart{Kind: kind, Place: "offsite", SavedAt: ago(9), TestedAt: ago(9)})
	}

	unsaved := 0
	for i := range n {
		vol := v.volume(i)
		part := shoalapi.BackupPart{Kind: "volume", Name: vol.Name, Place: vol.Backup.Place}
		part.SavedAt, part.TestedAt = vol.Backup.Saved.At, vol.Backup.Tested.At
		if part.Place == "" {
			unsaved++
			part.Risk, s.Summary = "no backup", fmt.Sprint(unsaved, " volumes would be lost with the machines")
			s.Advice = []string{"To back up everything: shoal backup update --all offsite"}
		}
		s.Parts = append(s.Parts, part)
	}
	return s
}
