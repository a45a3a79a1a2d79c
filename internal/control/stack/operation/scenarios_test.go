package operation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/controltest"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/monitor/status"
)

// TestScenarios pins the plans of operations, and the order of their steps. testdata/README.md describes the commands.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) (transcript string) {
			synctest.Test(t, func(t *testing.T) { transcript = newScene(t).run(d.Input) })
			return transcript
		})
	})
}

// scene carries out a scenario on the stack "s", with the real controller and planners.
type scene struct {
	*controltest.Workers
	control *control.Control
	stacks  *stack.Controller
	out     strings.Builder
	// begun has the IDs of the operations.
	begun []string
	// volumes has the names of the volumes on each node. No node can delete the one that is busy.
	volumes map[string][]string
	busy    string
}

// registries knows every image, and none of them declares a volume.
type registries struct{ control.Registries }

func (registries) DeclaredVolumes(context.Context, string, *registry.AuthConfig) ([]string, error) {
	return nil, nil
}

// filesImage is the ID of the stack's uploaded files.
var filesImage = "sha256:" + strings.Repeat("0", 64)

func newScene(t *testing.T) *scene {
	c, workers := controltest.NewWorkers(t, registries{})
	s := &scene{Workers: workers, control: c, stacks: stack.New(c), volumes: map[string][]string{}}

	m, err := c.ActiveManager()
	if err != nil {
		t.Fatal(err)
	}
	m.ListVolumes = s.listVolumes

	_, err = m.Store.Update(t.Context(), func(tx *store.Tx) error {
		tx.Write(store.Create(&cluster.Image{ID: filesImage, Stack: "s"}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *scene) listVolumes(_ context.Context, nodeID string) (all []volume.Volume, _ error) {
	for _, name := range s.volumes[nodeID] {
		all = append(all, volume.Volume{Name: name, Labels: map[string]string{cluster.LabelStack: "s"}})
	}
	return all, nil
}

func (s *scene) removeVolume(_ context.Context, nodeID, name string) error {
	if name == s.busy {
		return errors.New("volume is in use")
	}
	s.volumes[nodeID] = slices.DeleteFunc(s.volumes[nodeID], func(other string) bool { return other == name })
	return nil
}

func (s *scene) run(script string) string {
	for line := range strings.Lines(script) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "deploy ") {
			fmt.Fprintln(&s.out, ">", line)
		}
		if err := s.do(line); err != nil {
			fmt.Fprintln(&s.out, "error:", err)
		}
	}
	return s.out.String()
}

func (s *scene) do(line string) error {
	ctx := roles.WithPerson(s.Context(), roles.Person{Name: "root", Grants: []cluster.Grant{"admin"}})
	command, rest, _ := strings.Cut(line, " ")
	switch command {
	case "deploy":
		return s.deploy(ctx, rest)
	case "plan", "begin":
		return s.operate(ctx, strings.Fields(rest), command == "plan")
	case "protect":
		return s.stacks.ProtectStack(ctx, "s", shoalapi.Protection{IsProtected: true})
	case "service-rollback":
		service, _ := s.Store.Snapshot().ServiceByName("s_" + rest)
		back := control.UpdateOptions{Rollback: "previous"}
		_, err := s.control.UpdateService(ctx, service.ID, service.Version.Index, service.Spec, back)
		return err
	case "stall":
		s.Stalls = func(t *cluster.Task) bool { return t.ServiceName == "s_"+rest }
	case "fill":
		for n := range store.List[*cluster.Node](s.Store.Snapshot()) {
			s.volumes[n.ID] = strings.Fields(rest)
		}
	case "busy":
		s.busy = rest
	case "down":
		inspected, err := s.stacks.Stack(ctx, "s", true)
		if err != nil {
			return err
		}
		for _, service := range inspected.Services {
			fmt.Fprintln(&s.out, service.Name, service.IsDown)
		}
	case "lead":
		length, _ := time.ParseDuration(rest) // it is optional
		s.lead(cmp.Or(length, shortTerm))
		s.printState()
	case "settle":
		s.settle()
		s.printState()
	case "wait":
		length, err := time.ParseDuration(rest)
		time.Sleep(length) // in the bubble
		return err
	case "audit":
		for a := range s.Store.Snapshot().AuditNewestFirst() {
			if a.Object != cluster.KindStack { // the deploy has made it
				break
			}
			fmt.Fprintln(&s.out, strings.TrimSpace(fmt.Sprintln(a.Who, a.Action, a.Object, a.Name, a.Detail)))
		}
	default:
		return errors.New("unknown command")
	}
	return nil
}

func (s *scene) deploy(ctx context.Context, services string) error {
	submission := shoalapi.Submission{Prune: true}
	for service := range strings.SplitSeq(services, ", ") {
		spec := newSpec(strings.Fields(service))
		submission.Services = append(submission.Services, shoalapi.SubmittedService{Spec: spec})
		if len(spec.TaskTemplate.ContainerSpec.Secrets) > 0 {
			key := swarm.Annotations{Name: "s_key", Labels: map[string]string{cluster.LabelStack: "s"}}
			submission.Secrets = []swarm.SecretSpec{{Annotations: key, Data: []byte("sesame")}}
		}
	}

	if _, err := s.stacks.SubmitStack(ctx, "s", submission); err != nil {
		return err
	}
	s.settle()
	return nil
}

func newSpec(words []string) (spec swarm.ServiceSpec) {
	container := &swarm.ContainerSpec{Image: "v:1"}
	spec.Name, spec.TaskTemplate.ContainerSpec = "s_"+words[0], container
	spec.Labels = map[string]string{cluster.LabelStack: "s", cluster.LabelCompatMode: "compose"}
	spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(uint64(1))}

	for _, word := range words[1:] {
		switch key, value, _ := strings.Cut(word, "="); key {
		case "v2":
			container.Image = "v:2"
		case "needs":
			spec.Labels["shoal.depends-on"] = value + ":service_healthy"
		case "restarts-with":
			spec.Labels[cluster.LabelRestartsWith] = value
		case "replicas":
			_, _ = fmt.Sscan(value, spec.Mode.Replicated.Replicas) // the transcript shows a bad number
		case "global":
			spec.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
		case "start-first":
			spec.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
		case "volume":
			container.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "s_data", Target: "/data"}}
			container.Mounts[0].VolumeOptions = &mount.VolumeOptions{Labels: map[string]string{cluster.LabelStack: "s"}}
		case "writable-copy":
			image := cluster.StackImageName("s", "files") + "@" + filesImage
			container.Mounts = []mount.Mount{{Type: mount.TypeImage, Source: image, Target: "/app"}}
		case "secret":
			file := &swarm.SecretReferenceFileTarget{Name: "key", UID: "0", GID: "0"}
			container.Secrets = []*swarm.SecretReference{{SecretName: "s_key", File: file}}
		}
	}
	return spec
}

func (s *scene) operate(ctx context.Context, words []string, onlyPlans bool) error {
	r := shoalapi.OperationRequest{Kind: cluster.OperationAction(words[0]), OnlyPlans: onlyPlans}
	for _, word := range words[1:] {
		switch word {
		case "--stack-rm":
			r.Removal.IsStackRm = true
		case "--stopped":
			r.Removal.OnlyServices, r.Removal.OnlyStopped = true, true
		case "--inactive-admin":
			r.Inactive = []string{"admin"}
		case "--folder":
			r.Removal.Folder = &shoalapi.FolderFacts{}
		case "--kill-after-1m":
			r.KillAfter = new(time.Minute)
		case "--volumes":
			r.Removal.DeletesVolumes = true
			r.Removal.Declared = shoalapi.DeclaredObjects{Volumes: []string{"s_data"}}
		case "--as-operator":
			ctx = roles.WithPerson(ctx, roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:s"}})
		case "--as-viewer":
			ctx = roles.WithPerson(ctx, roles.Person{Name: "vera", Grants: []cluster.Grant{"viewer:s"}})
		default:
			r.Services = append(r.Services, word)
		}
	}

	before := s.Store.Index()
	plan, err := s.stacks.Operate(ctx, "s", r)
	if (onlyPlans || err != nil) && s.Store.Index() != before {
		s.Errorf("%s has written to the cluster state", words)
	}
	if err != nil {
		return err
	}

	if plan.ID != "" {
		s.begun = append(s.begun, plan.ID)
	}
	for i, stage := range plan.Stages {
		var steps []string
		for _, step := range stage {
			name := strings.TrimSuffix(step.Name+" on "+step.Node, " on ")
			steps = append(steps, strings.TrimSuffix(fmt.Sprint(step.Action, " ", name, " x", step.Replicas), " x0"))
		}
		fmt.Fprintf(&s.out, "stage %d: %s\n", i+1, strings.Join(steps, ", "))
	}
	for _, f := range plan.Findings {
		fmt.Fprintf(&s.out, "%s [%s]: %s\n", f.Severity, f.Code, f.Text)
		if remedy := f.Remedy; remedy.Action != "" {
			fmt.Fprintln(&s.out, "  remedy:", remedy.Action, remedy.Targets)
		}
	}
	return nil
}

const shortTerm = 3 * time.Second

// lead runs the leader's jobs for one term, without the planners and the nodes.
func (s *scene) lead(length time.Duration) {
	log := slog.New(slog.NewTextHandler(s.Output(), nil))
	term, cancel := context.WithTimeout(s.Context(), shortTerm)
	defer cancel()
	s.stacks.RunRollouts(term, s.Store, log)

	term, cancel = context.WithTimeout(s.Context(), length)
	defer cancel()
	s.stacks.RunOperations(term, s.Store, stack.Engines{RemoveVolume: s.removeVolume}, log)
}

// settle lets time go by until nothing changes. Each round has a new leader.
func (s *scene) settle() {
	for quietRounds := 0; quietRounds < 2; quietRounds++ {
		before := s.Store.Index()
		s.Settle()
		s.lead(shortTerm)
		if s.Store.Index() != before {
			quietRounds = -1
		}
	}
}

func (s *scene) printState() {
	var states []string
	snap := s.Store.Snapshot()
	for _, service := range snap.StackServices("s") {
		counts := status.CountTasks(snap, service)
		states = append(states, fmt.Sprintf("%s %s %d/%d",
			service.Spec.Name, cluster.ImageOf(&service.Spec), counts.RunningTasks, counts.DesiredTasks))
	}
	for secret := range store.List[*cluster.Secret](snap) {
		states = append(states, "secret "+secret.Spec.Name)
	}
	for node, names := range s.volumes {
		for _, name := range names {
			states = append(states, "volume "+node+":"+name)
		}
	}
	slices.Sort(states)
	fmt.Fprintf(&s.out, "stack: [%s]\n", strings.Join(states, ", "))

	for i, id := range s.begun {
		progress, err := s.stacks.AwaitOperation(s.Context(), "s", id, -1)
		switch {
		case err != nil:
			fmt.Fprintf(&s.out, "operation %d: %v\n", i+1, strings.ReplaceAll(err.Error(), id, "ID"))
		case !progress.HasEnded:
			fmt.Fprintf(&s.out, "operation %d: waits after %d steps\n", i+1, progress.Made)
		case progress.Failure != "":
			fmt.Fprintf(&s.out, "operation %d: failed: %s\n", i+1, progress.Failure)
		default:
			fmt.Fprintf(&s.out, "operation %d: done\n", i+1)
		}
	}
}
