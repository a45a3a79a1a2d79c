package rollout_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/stack"
)

// stackName is the stack of every scenario. Scripts and transcripts leave it out of the names of services.
const stackName = "s"

// scene carries out the commands of a scenario with the real controller and planners, on two simulated workers.
type scene struct {
	*controltest.Workers
	control *control.Control
	stacks  *stack.Controller
	mode    mode
	// lastScan is what the nodes report for a task that stops after a first scan.
	lastScan cluster.Writes
}

// registries knows every image, and none of them declares a volume.
type registries struct{ control.Registries }

func (registries) DeclaredVolumes(context.Context, string, *registry.AuthConfig) ([]string, error) {
	return nil, nil
}

func newScene(t *testing.T, m mode) *scene {
	c, workers := controltest.NewWorkers(t, registries{})
	workers.Stalls = func(t *cluster.Task) bool { return !t.IsSide() && len(t.Spec.ContainerSpec.Env) > 0 }
	return &scene{
		Workers: workers,
		control: c,
		stacks:  stack.New(c),
		mode:    m,
	}
}

// run returns what the commands that begin with ">" have led to. The others only set the scene.
func (s *scene) run(script string) string {
	var transcript strings.Builder
	for line := range strings.Lines(script) {
		command, isShown := strings.CutPrefix(strings.TrimSpace(line), "> ")
		watcher, before := s.Store.Watch()
		err := s.do(command)
		s.settle()
		events, _ := watcher.Take()
		watcher.Close()

		if isShown || err != nil {
			fmt.Fprintf(&transcript, "> %s\n", command)
		}
		if err != nil {
			fmt.Fprintf(&transcript, "  error: %s\n", strings.Join(strings.Fields(err.Error()), " "))
		}
		if isShown {
			transcript.WriteString(describeChanges(before, s.Store.Snapshot(), events))
		}
	}
	return transcript.String()
}

func (s *scene) do(command string) (err error) {
	verb, rest, _ := strings.Cut(command, " ")
	args := strings.Fields(rest)
	switch verb {
	case "deploy":
		_, err = s.stacks.SubmitStack(s.Context(), stackName, s.parseSubmission(rest))
	case "stack-rollback":
		_, err = s.stacks.RollBackStack(s.Context(), stackName, shoalapi.Rollback{})
	case "restore":
		_, err = s.stacks.RestoreStack(s.Context(), stackName, shoalapi.StackRestore{})
	case "protect":
		err = s.stacks.ProtectStack(s.Context(), stackName, shoalapi.Protection{IsProtected: true})
	case "update":
		err = s.update(args[0], args[1:], control.UpdateOptions{})
	case "service-rollback":
		err = s.update(args[0], nil, control.UpdateOptions{Rollback: "previous"})
	case "promote":
		err = s.control.PromoteService(s.Context(), stackName+"_"+args[0])
	case "crash":
		err = s.crash(args[0], cluster.FindingOutOfMemory, s.parseWrites(args[1:]))
	case "crash-late":
		err = s.changeTask(args[0], swarm.TaskStateRunning, s.fail)
	case "start":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateRunning}, s.Store.Now())
		})
	case "unhealthy", "recovering":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Startup.IsResting = verb == "unhealthy"
			t.Finding = &cluster.Finding{Kind: cluster.FindingHealthCheck, Message: "fails its health check"}
			t.Sockets = parseSockets(args[1:])
		})
	case "exit":
		err = s.changeTask(args[0], swarm.TaskStateStarting, s.fail)
	case "finish":
		err = s.changeTask(args[0], swarm.TaskStateRunning, func(t *cluster.Task) {
			t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateComplete}, s.Store.Now())
		})
	case "idle":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) { t.Startup.IsIdle = true })
	case "serves":
		err = s.changeTask(args[0], swarm.TaskStateRunning, func(t *cluster.Task) { t.Sockets = parseSockets(args[1:]) })
	case "starts-connected":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Startup.MayHaveConnected = true
			t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateRunning}, s.Store.Now())
		})
	case "connected":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Startup.IsOnlyConnected, t.Sockets = true, parseSockets(args[1:])
			t.Finding = t.CheckPorts(nil, []uint16{80})
		})
	case "overdue", "overdue-connected":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Startup.IsUnconnected, t.Sockets = verb == "overdue", parseSockets(args[1:])
			t.Finding = t.CheckPorts(nil, []uint16{80})
			t.Finding.IsOverdue = true
		})
	case "resting", "called", "missed":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Startup.IsResting, t.Startup.HasMissedPorts = verb != "missed", verb == "missed"
			t.Startup.IsCalled = verb == "called"
			t.Sockets = parseSockets(args[1:])
			t.Finding = t.CheckPorts(nil, slices.Concat(t.AwaitedPorts, t.ExpectedPorts()))
		})
	case "settling":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.Startup.IsSettling, t.Sockets = true, parseSockets(args[1:])
			t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateRunning}, s.Store.Now())
		})
	case "settled":
		err = s.changeTask(args[0], swarm.TaskStateRunning, func(t *cluster.Task) { t.Startup.IsSettling = false })
	case "exposes":
		err = s.changeTask(args[0], swarm.TaskStateStarting, func(t *cluster.Task) {
			t.ExposedPort = uint16(s.parseNumber(args[1]))
		})
	case "listen":
		err = s.listen(args[0], args[1])
	case "scan":
		s.lastScan = *s.parseWrites(args[2:])
		err = s.scan(args[0], s.parseWrites(args[1:2]))
	case "wait":
		time.Sleep(time.Duration(s.parseNumber(args[0])) * time.Second)
	case "cannot-start":
		err = s.crash(args[0], cluster.FindingNoProgram, nil)
	case "end-hook":
		err = s.endHook(args[0], s.parseNumber(args[1]))
	case "volumes-answer":
		s.answerForVolumes()
	default:
		s.Fatalf("unknown command %q", command)
	}
	return err
}

// settle lets time go by until nothing changes. Each round has a new leader, and nodes pass the health checks that
// a rollout asks for.
func (s *scene) settle() {
	for quietRounds := 0; quietRounds < 2; quietRounds++ {
		before := s.Store.Index()
		s.Settle()
		s.reportLastScans()

		term, cancel := context.WithTimeout(s.Context(), 6*time.Second)
		s.stacks.RunRollouts(term, s.Store, slog.New(slog.DiscardHandler))
		cancel()

		for _, t := range s.Running() {
			if t.Rechecked != t.Recheck {
				plantest.Change(s.Swarm, t.ID, func(t *cluster.Task) { t.Rechecked = t.Recheck })
			}
		}
		if s.Store.Index() != before {
			quietRounds = -1
		}
	}
}

func parseSockets(addresses []string) *cluster.Sockets {
	sockets := &cluster.Sockets{}
	for _, address := range addresses {
		sockets.Listening = append(sockets.Listening, netip.MustParseAddrPort(address))
	}
	return sockets
}

// parseSubmission reads services such as "web v2 port, db v1 volume".
func (s *scene) parseSubmission(services string) shoalapi.Submission {
	submission := shoalapi.Submission{Prune: true}
	for service := range strings.SplitSeq(services, ",") {
		words := strings.Fields(service)

		var spec swarm.ServiceSpec
		spec.Name, spec.Labels = stackName+"_"+words[0], map[string]string{cluster.LabelStack: stackName}
		maps.Copy(spec.Labels, s.mode.labels)
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{}
		s.applySettings(&spec, words[1:])
		submission.Services = append(submission.Services, shoalapi.SubmittedService{Spec: spec})
	}
	return submission
}

func (s *scene) applySettings(spec *swarm.ServiceSpec, settings []string) {
	container := spec.TaskTemplate.ContainerSpec
	for _, setting := range settings {
		switch key, value, _ := strings.Cut(setting, "="); key {
		case "v1", "v2", "v3":
			container.Image = "app:" + key
		case "stalls":
			container.Env = []string{"STALLS=1"}
		case "image":
			container.Image = value
		case "calls":
			container.Args = []string{"http://" + value + "/"}
		case "once":
			container.Command = []string{"job"} // a deploy takes a stock program that has exited for a stopped server
			spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure}
		case "needs":
			spec.Labels["shoal.depends-on"] = value
		case "replicas":
			spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(s.parseNumber(value)))}
		case "port":
			port := swarm.PortConfig{PublishedPort: uint32(s.parseNumber(cmp.Or(value, "8080"))), TargetPort: 80}
			spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{port}}
		case "socket":
			container.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/run/docker.sock", Target: "/s"}}
		case "traefik":
			container.Labels = map[string]string{"traefik.http.routers.a.rule": "Host(`a.test`)"}
			if value != "" {
				container.Labels["traefik.http.services.a.loadbalancer.server.port"] = value
			}
		case "no-port":
			spec.EndpointSpec = &swarm.EndpointSpec{}
		case "volume":
			container.Mounts = []mount.Mount{volumeMount(value)}
		case "other-volume":
			container.Mounts = []mount.Mount{volumeMount("")}
			container.Mounts[0].Source = "other"
		case "set":
			container.Env = append(container.Env, value+"=1")
		case "hook":
			hooks := cluster.FormatHooks([]cluster.Hook{{Command: []string{"migrate"}}})
			container.Labels = map[string]string{cluster.LabelPreStart: hooks}
		case "canary":
			spec.Labels[cluster.LabelCanary], spec.Labels[cluster.LabelCanaryPromote] = "1", cluster.PromoteManually
		case "on-failure":
			spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, FailureAction: swarm.FailureAction(value)}
		default:
			if !strings.HasPrefix(key, "shoal.") {
				s.Fatalf("unknown setting %q", setting)
			}
			spec.Labels[key] = value
		}
	}
}

// volumeMount returns the mount of the stack's volume, which has checkpoints unless keep is empty.
func volumeMount(keep string) mount.Mount {
	options := &mount.VolumeOptions{Labels: map[string]string{cluster.LabelStack: stackName}}
	if keep != "" {
		options.Labels[cluster.LabelCheckpoint] = keep
	}
	return mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/data", VolumeOptions: options}
}

func (s *scene) parseNumber(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil {
		s.Fatal(err)
	}
	return n
}

func (s *scene) service(name string) *cluster.Service {
	service, ok := s.Store.Snapshot().ServiceByName(stackName + "_" + name)
	if !ok {
		s.Fatalf("there is no service %s", name)
	}
	return service
}

// update changes a service by hand.
func (s *scene) update(name string, settings []string, options control.UpdateOptions) error {
	old := s.service(name)
	spec := cluster.CloneSpec(&old.Spec)
	s.applySettings(spec, settings)

	_, err := s.control.UpdateService(s.Context(), old.ID, old.Version.Index, *spec, options)
	return err
}

// crash fails a task of the service that is starting. writes is nil if its node does not scan.
func (s *scene) crash(name string, cause cluster.FindingKind, writes *cluster.Writes) error {
	return s.changeTask(name, swarm.TaskStateStarting, func(t *cluster.Task) {
		t.Finding, t.Notes = &cluster.Finding{Kind: cause, Message: "the cause"}, cluster.NewTaskNotes(writes, nil)
		s.fail(t)
	})
}

func (s *scene) fail(t *cluster.Task) {
	t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "exit 1"}, s.Store.Now())
}

// changeTask makes a node's report about a task of the service that is in the given state.
func (s *scene) changeTask(name string, state swarm.TaskState, change func(*cluster.Task)) error {
	tasks := s.Tasks(s.service(name).ID)
	i := slices.IndexFunc(tasks, func(t *cluster.Task) bool { return t.Status.State == state })
	if i < 0 {
		return fmt.Errorf("no task of %s is %s", name, state)
	}
	return s.report(tasks[i], change)
}

func (s *scene) report(t *cluster.Task, change func(*cluster.Task)) error {
	t = cluster.ShallowCopy(t)
	change(t)
	_, _, err := s.Store.Propose(s.Context(), []store.Group{{Changes: []store.Change{store.PutState(t)}}})
	return err
}

// listen lets a starting task of the service count as running with one socket, whatever ports it has waited for.
func (s *scene) listen(name, socket string) error {
	return s.changeTask(name, swarm.TaskStateStarting, func(t *cluster.Task) {
		t.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort(socket)}}
		if listener := t.Sockets.Listening[0]; listener.Addr().Is6() {
			t.Sockets.IPv6Only = []uint16{listener.Port()}
		}

		t.Startup = cluster.Startup{}
		t.Startup.HasMissedPorts = slices.ContainsFunc(t.ExpectedPorts(), func(port uint16) bool { return !t.Serves(port) })
		t.SetStatus(swarm.TaskStatus{State: swarm.TaskStateRunning}, s.Store.Now())
	})
}

// parseWrites returns the final report for the word "wrote" or "clean", and nil without a word.
func (s *scene) parseWrites(words []string) *cluster.Writes {
	switch strings.Join(words, " ") {
	case "":
		return nil
	case "wrote":
		return &cluster.Writes{Volumes: []string{"data"}, Files: []string{"/data/schema"}, IsFinal: true}
	case "clean":
		return &cluster.Writes{IsFinal: true}
	}

	s.Fatalf("got %q, want wrote or clean", words)
	return nil
}

// scan answers the request for a scan of the service's tasks, if there is one.
func (s *scene) scan(name string, writes *cluster.Writes) (err error) {
	service := s.service(name)
	check := s.Store.Snapshot().StackOf(service).ActiveWriteCheck()
	if check == nil || !slices.Contains(check.Services, service.ID) {
		return fmt.Errorf("%s is not asked for a scan", name)
	}

	writes.IsFinal = false
	for _, t := range s.Tasks(service.ID) {
		if t.MatchesService(service) && !t.Ended() {
			err = errors.Join(err, s.report(t, func(t *cluster.Task) { t.Notes = cluster.NewTaskNotes(writes, nil) }))
		}
	}
	return err
}

func (s *scene) reportLastScans() {
	for t := range store.List[*cluster.Task](s.Store.Snapshot()) {
		if t.Ended() && t.Writes() != nil && !t.Writes().IsFinal {
			plantest.Change(s.Swarm, t.ID, func(t *cluster.Task) { t.Notes = cluster.NewTaskNotes(new(s.lastScan), nil) })
		}
	}
}

func (s *scene) endHook(name string, code int) error {
	status := swarm.TaskStatus{State: swarm.TaskStateComplete, ContainerStatus: &swarm.ContainerStatus{ExitCode: code}}
	if code != 0 {
		status.State = swarm.TaskStateFailed
	}

	for _, t := range s.Running() {
		if t.IsHook() && t.ServiceID == s.service(name).ID {
			s.Report(t.ID, status)
			return nil
		}
	}
	return fmt.Errorf("no hook of %s runs", name)
}

// answerForVolumes reports that each volume's node has done all that the volume's record asks for.
func (s *scene) answerForVolumes() {
	for v := range store.List[*cluster.Volume](s.Store.Snapshot()) {
		report := cluster.VolumeReport{Epoch: v.Epoch}
		if v.Moving != nil {
			report.Move, report.Done = v.Moving.ID, cluster.StepLast
		}
		for _, c := range v.Checkpoints {
			report.Checkpoints = append(report.Checkpoints, cluster.CheckpointReport{ID: c.ID, At: s.Store.Now()})
		}

		plantest.Change(s.Swarm, v.ID, func(v *cluster.Volume) {
			v.Reports = map[string]cluster.VolumeReport{v.Home: report}
		})
	}
}
