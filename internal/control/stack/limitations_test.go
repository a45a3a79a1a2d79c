package stack_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// pinnedPart returns a service of a new stack, whose image has a digest.
func pinnedPart(name string, version int, options ...specOption) shoalapi.SubmittedService {
	image := fmt.Sprint("v:", version, "@", digest.FromString(fmt.Sprint(version)))
	return part(name, version, slices.Concat([]specOption{withImage(image)}, options)...)
}

// planShowing submits services for a client that shows limitations as asked.
func (r stackRig) planShowing(when string, parts ...shoalapi.SubmittedService) *shoalapi.Submitted {
	r.Helper()
	s := stackOf(parts...)
	s.ShowLimitations, s.Allow = when, shoalapi.DestructiveKinds
	return r.submitAll(s)
}

func (r stackRig) wantLimitations(out *shoalapi.Submitted, want string) {
	r.Helper()
	var got []string
	for _, l := range out.Limitations {
		got = append(got, fmt.Sprint(l.Kind, " ", l.Subjects, " ", l.Promises))
	}
	if strings.Join(got, "; ") != want {
		r.Errorf("got the limitations %q, want %q", strings.Join(got, "; "), want)
	}
}

func withHealthCheck(s *swarm.ServiceSpec) {
	s.TaskTemplate.ContainerSpec.Healthcheck = &container.HealthConfig{Test: []string{"CMD", "true"}}
}

func withMount(m mount.Mount) specOption {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = append(s.TaskTemplate.ContainerSpec.Mounts, m)
	}
}

func withHostFolder(source string) specOption {
	return withMount(mount.Mount{Type: mount.TypeBind, Source: source, Target: "/host"})
}

// Each case has a cause, and the stack as its remedy leaves it, which must get all promises.
func TestEachRemedyRemovesItsLimitation(t *testing.T) {
	type parts = []shoalapi.SubmittedService
	web := func(options ...specOption) parts { return parts{pinnedPart("web", 1, options...)} }
	withDB := func(p parts, options ...specOption) parts { return append(p, pinnedPart("db", 1, options...)) }

	port, data := serving(80), writingTo("s_data", "")
	compatible := labeled(cluster.LabelCompatible, "true")
	queueOff, checkOff := labeled(cluster.LabelQueueTimeout, "off"), labeled(cluster.LabelReadyPort, "false")
	hostMode := func(s *swarm.ServiceSpec) { s.EndpointSpec.Ports[0].PublishMode = swarm.PortConfigPublishModeHost }
	udp := func(s *swarm.ServiceSpec) { s.EndpointSpec.Ports[0].Protocol = "udp" }
	dnsrr := func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR} }
	global := func(s *swarm.ServiceSpec) { s.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}} }
	capable := func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.CapabilityAdd = []string{"CAP_NET_ADMIN"} }
	hostNetwork := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: cluster.HostNetwork}}
	}
	startFirst := func(s *swarm.ServiceSpec) {
		s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
	}
	dockersWay := func(s *swarm.ServiceSpec) {
		startFirst(s)
		s.UpdateConfig.FailureAction = swarm.UpdateFailureActionRollback
	}
	inNetworkOfDB := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelNetworkOf: "db"}
	}
	slow := func(s *swarm.ServiceSpec) {
		withHealthCheck(s)
		s.TaskTemplate.ContainerSpec.Healthcheck.StartPeriod = 90 * time.Second
	}
	reader := withMount(mount.Mount{Type: mount.TypeVolume, Source: "s_data", Target: "/d", ReadOnly: true})
	nfs := map[string]string{"type": "nfs", "o": "addr=192.0.2.1", "device": ":/data"}
	share := withMount(mount.Mount{Type: mount.TypeVolume, Source: "s_share", Target: "/d",
		VolumeOptions: &mount.VolumeOptions{DriverConfig: &mount.Driver{Options: nfs}}})

	const (
		all       = " [zero-downtime rollback undo]"
		requests  = " [zero-downtime]"
		unchecked = " [zero-downtime rollback]"
		onData    = " [rollback undo]"
		stays     = "rewritten-files [s_web] [rollback]"
	)
	for name, test := range map[string]struct {
		before, after parts
		want          string
	}{
		"mode swarm": {web(port, readAsSwarm), web(port), "swarm-mode [s_web]" + unchecked},
		"mode swarm with Docker's keys": {
			web(port, readAsSwarm, dockersWay), web(port, readAsSwarm, dockersWay, withHealthCheck),
			"swarm-mode [s_web]" + unchecked},
		"queue off":    {web(port, queueOff), web(port), "queue-off [s_web]" + requests},
		"no gap":       {web(port, queueOff), web(port, queueOff, withReplicas(2)), "queue-off [s_web]" + requests},
		"host port":    {web(port, hostMode), web(port), "host-port [s_web]" + requests},
		"host network": {web(hostNetwork), web(port), "host-network [s_web]" + unchecked},
		"udp":          {web(port, udp), web(port, udp, startFirst), "udp [s_web]" + requests},
		"udp and data": {web(port, udp, data, compatible), web(port, data), "udp-with-data [s_web]" + requests},
		"port check": {
			web(port, checkOff), web(port, checkOff, withHealthCheck), "unchecked-port [s_web]" + unchecked},
		"dnsrr": {
			withDB(web(dependingOn("db")), dnsrr), withDB(web(dependingOn("db"))), "dnsrr [s_db]" + requests},
		"start period": {
			web(port, slow), web(port, slow, labeled(cluster.LabelQueueTimeout, "2m")), "slow-start [s_web]" + requests},
		"shared network": {
			withDB(web(inNetworkOfDB), port), withDB(web(port)), "shared-network [s_web]" + unchecked},

		"pause":         {web(onFailure("pause")), web(), "failure-action [s_web] [rollback]"},
		"continue":      {web(onFailure("continue")), web(onFailure("rollback")), "failure-action [s_web] [rollback]"},
		"a reader":      {withDB(web(data), reader), withDB(web(data, compatible), reader), stays},
		"replicas":      {web(data, withReplicas(2)), web(data, withReplicas(2), compatible), stays},
		"a capability":  {web(data, capable), web(data, capable, compatible), stays},
		"a device":      {web(withHostFolder("/dev/ttyUSB0")), web(withHostFolder("/var/run/docker.sock")), stays},
		"a dependency":  {withDB(web(data, dependingOn("db"))), withDB(web(dependingOn("db")), data), stays},
		"a host folder": {web(withHostFolder("/srv/notes")), web(data), "host-folder [/srv/notes]" + onData},
		"a compatible host folder": {
			web(withHostFolder("/srv/notes"), compatible), web(data), "host-folder [/srv/notes] [undo]"},
		"a share": {web(share), web(data), "other-file-system [s_share]" + onData},
		"turned off": {
			web(writingTo("s_data", "0")), web(writingTo("s_data", "24h")), "checkpoints-off [s_data]" + onData},
		"global": {web(data, global, compatible), web(data), "global-volume [s_data] [undo]"},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) { r.wantLimitations(r.planShowing("", test.before...), test.want) })
			withStacks(t, func(r stackRig) { r.wantLimitations(r.planShowing("", test.after...), "") })
		})
	}
}

// What only the nodes or other stacks show is no limitation. A missing checkpoint still gets its note.
func TestOnlyTheFilesCauseLimitations(t *testing.T) {
	reporting := func(change func(*cluster.VolumeReport)) func(stackRig) {
		return func(r stackRig) {
			plantest.Change(r.Swarm, r.volumeNamed("s_data").ID, func(v *cluster.Volume) {
				report := v.HomeReport()
				change(&report)
				v.Reports = map[string]cluster.VolumeReport{v.Home: report}
			})
		}
	}
	listening := func(sockets ...netip.AddrPort) func(stackRig) {
		return func(r stackRig) {
			plantest.Change(r.Swarm, r.task("s_web").ID, func(t *cluster.Task) {
				t.Sockets, t.RunningAt = &cluster.Sockets{Listening: sockets}, r.Store.Now()
			})
		}
	}
	grow := reporting(func(report *cluster.VolumeReport) { report.Size = homes.MaxDefaultCopy + 1 })
	mountShare := reporting(func(report *cluster.VolumeReport) { report.External = true })
	protect := func(r stackRig) { plantest.Change(r.Swarm, "s", func(s *cluster.Stack) { s.IsProtected = true }) }
	share := func(r stackRig) {
		r.send(r.Context(), "other", 1, mounting("s_data"), func(s *swarm.ServiceSpec) {
			onHome := "node.id==" + r.volumeNamed("s_data").Home
			s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{onHome}}
		})
		r.pass()
	}

	for name, test := range map[string]struct {
		event     func(stackRig)
		label     string
		wantsNote bool
	}{
		"large":          {grow, "", true},
		"large, labeled": {grow, "24h", false},
		"external share": {mountShare, "", true},
		"shared":         {share, "", false},
		"protected":      {protect, "", false},
		"a worker":       {listening(), "", false},
		"Redis":          {listening(netip.MustParseAddrPort("0.0.0.0:6379")), "", false},
	} {
		t.Run(name, func(t *testing.T) {
			withStacks(t, func(r stackRig) {
				first := pinnedPart("web", 1, writingTo("s_data", ""))
				r.wantLimitations(r.planShowing(shoalapi.ShowIfChanged, first), "")
				r.answerForAll()
				test.event(r)

				out := r.planShowing(shoalapi.ShowIfChanged, pinnedPart("web", 2, writingTo("s_data", test.label)))
				r.wantLimitations(out, "")
				notes := fmt.Sprint(notesOf(out.Findings))
				if strings.Contains(notes, "without a checkpoint") != test.wantsNote {
					r.Errorf("got the notes %s, want one on a missing checkpoint: %t", notes, test.wantsNote)
				}
			})
		})
	}
}

func TestAReleaseThatMovesAPortIsNotPromisedZeroDowntime(t *testing.T) {
	publishing := func(target uint32) specOption {
		return func(s *swarm.ServiceSpec) {
			s.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{PublishedPort: 8080, TargetPort: target}}}
		}
	}

	for want, sockets := range map[string][]string{
		"moved-port [s_web] [zero-downtime]": {"0.0.0.0:80"},
		"":                                   {"0.0.0.0:80", "0.0.0.0:3000"},
	} {
		withStacks(t, func(r stackRig) {
			r.planShowing("", pinnedPart("web", 1, publishing(80)))
			r.answerForAll()
			plantest.Change(r.Swarm, r.task("s_web").ID, func(t *cluster.Task) {
				t.Sockets = &cluster.Sockets{}
				for _, socket := range sockets {
					t.Sockets.Listening = append(t.Sockets.Listening, netip.MustParseAddrPort(socket))
				}
			})

			r.wantLimitations(r.planShowing("", pinnedPart("web", 2, publishing(3000))), want)
		})
	}
}

func TestTheRemedyForRewrittenFilesNamesItsServices(t *testing.T) {
	withStacks(t, func(r stackRig) {
		data := writingTo("s_data", "")
		out := r.planShowing("", pinnedPart("nginx", 1, data), pinnedPart("web", 1, data))

		got := fmt.Sprint(out.Limitations)
		phrases := []string{"since s_nginx and s_web share the volume s_data.", "deploy.labels of s_nginx and s_web."}
		for _, want := range phrases {
			if !strings.Contains(got, want) {
				r.Errorf("got %s, want %q in it", got, want)
			}
		}
	})
}

func TestADatabaseIsNeverCalledCompatible(t *testing.T) {
	withStacks(t, func(r stackRig) {
		r.uploadFiles()
		scripts := seeding("s_scripts", 1, false)
		out := r.planShowing("",
			pinnedPart("db", 1, withImage("postgres:15"), scripts), pinnedPart("cache", 1, withImage("redis"), scripts))

		got, want := fmt.Sprint(out.Limitations), "If nothing writes to s_scripts, add :ro"
		if !strings.Contains(got, want) || strings.Contains(got, cluster.LabelCompatible) {
			r.Errorf("got %s, want %q as the only remedy", got, want)
		}
	})
}

func TestASeedIsNoServer(t *testing.T) {
	for hasEnded, want := range map[bool]string{true: "", false: "rewritten-files [s_seed] [rollback]"} {
		withStacks(t, func(r stackRig) {
			seed := pinnedPart("seed", 1, runningOnce, writingTo("s_data", ""), dependingOn("db"))
			r.wantLimitations(r.planShowing("", pinnedPart("db", 1), seed), "")
			if hasEnded {
				r.end("s_seed", 0)
			}
			r.wantLimitations(r.planShowing("", pinnedPart("db", 2), seed), want)
		})
	}
}

func TestLimitationsAreShownOnceAndWhenTheyChange(t *testing.T) {
	withStacks(t, func(r stackRig) {
		folder, pauses := withHostFolder("/srv/notes"), onFailure("pause")
		for i, step := range []struct {
			when    string
			options []specOption
			want    bool
		}{
			{"", []specOption{folder}, false}, // so the next client still has to show them
			{shoalapi.ShowIfChanged, []specOption{folder}, true},
			{shoalapi.ShowIfChanged, []specOption{folder}, false},
			{shoalapi.ShowAlways, []specOption{folder}, true},
			{shoalapi.ShowIfChanged, []specOption{folder, pauses}, true},
			{shoalapi.ShowAlways, nil, false},
			{shoalapi.ShowIfChanged, []specOption{folder, pauses}, true},
		} {
			out := r.planShowing(step.when, pinnedPart("web", i+1, step.options...))
			if out.ShowsLimitations != step.want {
				r.Errorf("step %d: got %t for showing %v, want %t", i, out.ShowsLimitations, out.Limitations, step.want)
			}

			// Each release says in one of the two ways that the folder has no checkpoint.
			hasNote := strings.Contains(fmt.Sprint(notesOf(out.Findings)), "/srv/notes")
			if wantsNote := step.options != nil && !step.want; hasNote != wantsNote {
				r.Errorf("step %d: got the notes %q, want one on the folder: %t", i, notesOf(out.Findings), wantsNote)
			}
		}
	})
}
