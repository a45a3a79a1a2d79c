package stack_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/datadriven"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/stack/check"
)

// TestPlans runs the scenarios in testdata/plans, whose README lists the commands.
func TestPlans(t *testing.T) {
	datadriven.Walk(t, "testdata/plans/scenarios", func(t *testing.T, path string) {
		synctest.Test(t, func(t *testing.T) {
			r := newReleases(t)
			s := &planScene{stackRig: stackRig{r, stack.New(r.control)}, volumes: map[string][]volume.Volume{}}
			m, err := r.control.ActiveManager()
			if err != nil {
				r.Fatal(err)
			}

			m.ListVolumes = func(_ context.Context, node string) ([]volume.Volume, error) {
				return slices.Clone(s.volumes[node]), nil
			}
			datadriven.RunTest(t, path, s.run)
		})
	})
}

// planScene is the swarm of one scenario.
type planScene struct {
	stackRig
	volumes map[string][]volume.Volume // by node
}

func (s *planScene) run(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "deploy", "rollback", "restore":
		return s.planAndSend(d)
	case "protect":
		if err := s.stacks.ProtectStack(s.Context(), "s", shoalapi.Protection{IsProtected: true}); err != nil {
			t.Fatal(err)
		}
	case "volume":
		v := volume.Volume{Name: readArg(d, "name"), Options: map[string]string{}}
		v.Labels = map[string]string{cluster.LabelStack: readArg(d, "stack")}
		if d.HasArg("device") {
			v.Options["device"] = readArg(d, "device")
		}
		for node := range strings.SplitSeq(readArg(d, "on"), "+") {
			s.volumes[node] = append(s.volumes[node], v)
		}
	case "homes":
		var lines []string
		for v := range store.List[*cluster.Volume](s.Store.Snapshot()) {
			lines = append(lines, v.Name+" on "+v.Home+"\n")
		}
		slices.Sort(lines)
		return strings.Join(lines, "")
	default:
		d.Fatalf(t, "unknown command %s", d.Cmd)
	}
	return ""
}

func readArg(d *datadriven.TestData, key string) string {
	arg, _ := d.Arg(key)
	return strings.Join(arg.Vals, ",")
}

// planAndSend returns the plan of a request. Unless the command has "plan", it then sends the request, whose answer
// must equal the plan, and lets its rollout end.
func (s *planScene) planAndSend(d *datadriven.TestData) string {
	fork, err := s.control.Fork(s.Context())
	if err != nil {
		s.Fatal(err)
	}

	plan := describePlan(s.send(stack.New(fork), d))
	if d.HasArg("plan") {
		return plan
	}
	if got := describePlan(s.send(s.stacks, d)); got != plan {
		s.Errorf("%s: got the answer\n%s\nwant the plan\n%s", d.Pos, got, plan)
	}

	for range 3 { // a restore fetches, swaps and starts
		s.pass()
		s.answerForAll()
	}
	for _, task := range s.Running() {
		if task.IsSide() {
			s.end(task.Name(), 0)
		}
	}
	s.pass()
	return plan
}

func (s *planScene) send(c *stack.Controller, d *datadriven.TestData) (*shoalapi.Submitted, error) {
	ctx := s.Context()
	switch who := (roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:s"}}); readArg(d, "as") {
	case "operator":
		ctx = roles.WithPerson(ctx, who)
	case "git":
		who.Via = "git"
		ctx = roles.WithPerson(ctx, who)
	}

	allow := strings.Fields(strings.ReplaceAll(readArg(d, "allow"), ",", " "))
	switch d.Cmd {
	case "rollback":
		return c.RollBackStack(ctx, "s", shoalapi.Rollback{Allow: allow})
	case "restore":
		plan, err := c.RestoreStack(ctx, "s", shoalapi.StackRestore{Allow: allow})
		if err != nil {
			return nil, err
		}
		return &plan.Submitted, nil
	}

	request := shoalapi.Submission{Allow: allow, Prune: !d.HasArg("keep"), ShowLimitations: shoalapi.ShowAlways}
	request.OnlyWarns = d.HasArg("docker")
	for line := range strings.Lines(d.Input) {
		s.addService(&request, strings.Fields(line))
	}
	return c.SubmitStack(ctx, "s", request)
}

// addService adds the service of one line, such as "db v1 volume=s_data", to a request.
func (s *planScene) addService(request *shoalapi.Submission, words []string) {
	var version int
	if _, err := fmt.Sscanf(words[1], "v%d", &version); err != nil {
		s.Fatalf("service %s: %v", words[0], err)
	}

	var options []specOption
	if request.OnlyWarns {
		options = append(options, readAsSwarm)
	}
	for _, word := range words[2:] {
		key, value, _ := strings.Cut(word, "=")
		option, isKnown := map[string]specOption{
			"port":        serving(80),
			"hook":        migrating,
			"healthcheck": withHealthCheck,
			"needs":       dependingOn(value),
			"env":         withVariable(value),
			"volume":      writingTo(value, ""),
			"external":    mounting(value),
			"host":        withHostFolder(value),
			"on": func(spec *swarm.ServiceSpec) {
				spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.id==" + value}}
			},
			"device": func(spec *swarm.ServiceSpec) {
				nfs := map[string]string{"type": "nfs", "o": "addr=192.0.2.1", "device": value}
				spec.TaskTemplate.ContainerSpec.Mounts[0].VolumeOptions.DriverConfig = &mount.Driver{Options: nfs}
			},
		}[key]
		if !isKnown {
			option = labeled(key, value)
		}
		if key == "external" {
			request.ExternalVolumes = append(request.ExternalVolumes, value)
		}
		options = append(options, option)
	}
	request.Services = append(request.Services, pinnedPart(words[0], version, options...))
}

// describePlan returns the stages, findings and limitations of a plan, or those of its refusal.
func describePlan(out *shoalapi.Submitted, err error) string {
	var b strings.Builder
	if refusal, ok := errors.AsType[*check.RefusalError](err); ok {
		out = &shoalapi.Submitted{Findings: refusal.Findings}
	} else if err != nil {
		return "error: " + err.Error() + "\n"
	}

	for _, stage := range out.Stages {
		fmt.Fprintln(&b, strings.TrimSpace(fmt.Sprintf("stage %s: %s", stage.Name, strings.Join(stage.Services, " "))))
	}
	for _, f := range out.Findings {
		fmt.Fprintf(&b, "%s %s: %s\n", f.Severity, f.Code, f.Text)
		if f.Remedy.Allow != "" {
			fmt.Fprintln(&b, "  allow", f.Remedy.Allow)
		}
		if f.Remedy.Action != "" {
			fmt.Fprintln(&b, "  action", f.Remedy.Action)
		}
	}
	for _, l := range out.Limitations {
		fmt.Fprintln(&b, "limitation", l.Kind+":", l.Subjects, "lacks", l.Promises)
	}
	return b.String()
}

// Docker's client can leave a stack whose services disagree about a volume. Its file must still deploy.
func TestALeftoverServiceMayDisagreeAboutAVolume(t *testing.T) {
	on := func(device string) swarm.ServiceSpec {
		driver := &mount.Driver{Options: map[string]string{"device": device}}
		data := mount.Mount{Source: "data", VolumeOptions: &mount.VolumeOptions{DriverConfig: driver}}
		return part("db", 1, withMount(data)).Spec
	}

	deployed := map[string]swarm.ServiceSpec{"leftover": on("/a"), "db": on("/b")}
	for device, want := range map[string]int{"/b": 0, "/c": 2} {
		if got := control.FindChangedVolumes(deployed, []swarm.ServiceSpec{on(device)}, ""); len(got) != want {
			t.Errorf("%s: got the findings %v, want %d", device, got, want)
		}
	}
}
