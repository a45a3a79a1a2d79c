package observe

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/tasklog"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

// Status is a deployed stack at one moment.
type Status struct {
	shoalapi.Stack
	// IsStale means that the swarm has no leader, so tasks may have ended without a record of it.
	IsStale bool

	name     string
	services map[string]swarm.Service // by name
	tasks    map[string][]swarm.Task  // by service ID
}

// ReadStatus reads the state of a stack.
func ReadStatus(ctx context.Context, cli command.Cli, name string) (_ *Status, err error) {
	s := &Status{name: name}
	s.Stack, err = Inspect(ctx, cli, name)
	if err != nil {
		return nil, err
	}

	s.services, err = deployed.Services(ctx, cli.Client(), name)
	if err != nil {
		return nil, err
	}

	s.tasks, err = deployed.Tasks(ctx, cli.Client(), slices.Collect(maps.Values(s.services)))
	slices.SortFunc(s.Services, func(a, b shoalapi.StackService) int { return cmp.Compare(a.Name, b.Name) })
	return s, err
}

// Print writes what is wrong, the latest revision, and then each service with its addresses and its findings.
func (s *Status) Print(ctx context.Context, cli command.Cli) {
	fmt.Fprintf(cli.Out(), "%s%s\n\n%s", s.describeProblems(), s.describeRevision(), s.describeMaintenance())

	width, stateWidth := len("SERVICE"), len("starting")
	for _, service := range s.Services {
		width = max(width, len(strings.TrimPrefix(service.Name, s.name+"_")))
		stateWidth = max(stateWidth, len(s.describeState(service)))
	}

	const row = "%-*s   %-*s   %-5s"
	fmt.Fprintf(cli.Out(), row+"   ADDRESS\n", width, "SERVICE", stateWidth, "STATE", "TASKS")
	book := readAddressBook(ctx, cli)
	for _, service := range s.Services {
		api, count := s.services[service.Name], "-"
		switch c := api.ServiceStatus; {
		case c == nil:
		case s.IsStale:
			count = fmt.Sprintf("?/%d", c.DesiredTasks)
		case service.IsDown && c.DesiredTasks == 0 && service.Verdict != nil: // Docker's count for a sleeping service
			count = fmt.Sprintf("%d/%d", c.RunningTasks, service.Verdict.Wanted)
		default:
			count = fmt.Sprintf("%d/%d", c.RunningTasks, c.DesiredTasks)
		}

		name := strings.TrimPrefix(service.Name, s.name+"_")
		line := fmt.Sprintf(row, width, name, stateWidth, s.describeState(service), count)
		fmt.Fprintln(cli.Out(), strings.TrimSpace(listBeside(line, book.find(ctx, &api, s.tasks[api.ID]))))
		for _, note := range s.listNotes(service) {
			fmt.Fprintln(cli.Out(), progress.Wrap("  "+note, "    "))
		}
		fmt.Fprint(cli.Out(), tasklog.ReadCause(ctx, cli.Client(), service.Findings))
	}

	output.ListManualChanges(cli.Out(), "\nChanges by hand that the next deploy undoes:", s.name, s.ChangesByHand)
}

func (s *Status) describeRevision() string {
	latest := deployed.Latest(s.Stack)
	if latest.Number == 0 {
		return "Stack " + s.name + " has no revision"
	}

	age := strings.ToLower(units.HumanDuration(time.Since(latest.CreatedAt)))
	state := cmp.Or(string(latest.State), "deployed")
	if latest.State == cluster.RevisionLive && len(s.Unmigrated) > 0 {
		state = "not migrated"
	}

	lines := []string{fmt.Sprintf("Stack %s, revision %d: %s (from %s ago)", s.name, latest.Number, state, age)}
	if latest.Reason != "" {
		lines = append(lines, strings.Split(latest.Reason, "\n")...)
	}

	if len(s.Unmigrated) > 0 {
		lines = append(lines, "The restored data of "+text.List(s.Unmigrated)+" is older than the code.")
	}
	if s.Sleep != nil {
		lines = append(lines, "The stack is "+s.Sleep.String()+".")
	}
	lines = append(lines, s.Reminders...)

	var stages []string
	for _, stage := range s.Stages {
		stages = append(stages, fmt.Sprintf("%s (%s)", stage.Name, stage.State))
	}
	if len(stages) > 1 {
		lines = append(lines, "Stages: "+strings.Join(stages, ", "))
	}

	for i, line := range lines {
		lines[i] = progress.Wrap(line, "  ")
	}
	o := latest.Outcome
	return strings.Join(slices.Concat(lines, describeUndo(o), offerToOpen(s.name, o), offerLabel(o)), "\n")
}

// describeState returns the word of the verdict on a service.
func (s *Status) describeState(service shoalapi.StackService) string {
	if service.Verdict == nil || s.IsStale {
		return s.describeProgress(service)
	}
	return service.Verdict.State
}

// describeProgress returns how far a service's current spec has come, or a better word for a service that is down or
// rightly runs nothing. Scripts read these words.
func (s *Status) describeProgress(service shoalapi.StackService) string {
	switch api := s.services[service.Name]; {
	case s.IsStale:
		return "unknown"
	case api.ServiceStatus == nil:
		return "waiting"
	case service.State == string(status.Failed):
		return service.State
	case isDown(service):
		return service.Verdict.State
	case service.IsDown && len(service.Findings) > 0:
		return shoalapi.StateDown
	case s.sleepOf(service) != shoalapi.Awake && !service.IsDown && api.ServiceStatus.RunningTasks == 0:
		if s.Sleep.State == shoalapi.Waking {
			return string(shoalapi.Waking)
		}
		return string(shoalapi.Asleep)
	case service.State != string(status.Up) || api.ServiceStatus.RunningTasks > 0:
		return service.State
	case cluster.Scheduled(&api.Spec):
		return "idle"
	case api.ServiceStatus.DesiredTasks == 0 && !cluster.IsJob(&api.Spec):
		return "stopped"
	}
	return "done"
}

// IsStopped reports whether a user has stopped the stack: it has a service without replicas, and no task runs.
func (s *Status) IsStopped() bool {
	isStopped := func(service shoalapi.StackService) bool { return s.describeProgress(service) == "stopped" }
	runs := func(service shoalapi.StackService) bool {
		counts := s.services[service.Name].ServiceStatus
		return counts != nil && counts.RunningTasks > 0
	}
	return slices.ContainsFunc(s.Services, isStopped) && !slices.ContainsFunc(s.Services, runs)
}

// sleepOf returns the state of the stack if the service sleeps with it, and otherwise [shoalapi.Awake].
func (s *Status) sleepOf(service shoalapi.StackService) shoalapi.SleepState {
	if s.Sleep == nil || !slices.Contains(s.Sleep.Services, service.Name) {
		return shoalapi.Awake
	}
	return s.Sleep.State
}

// AskWhyAwake adds what only the leader knows: why a stack that may sleep is still awake.
func (s *Status) AskWhyAwake(ctx context.Context, cli command.Cli) {
	if s.Sleep == nil || s.Sleep.State != shoalapi.Awake || s.IsStale {
		return
	}
	if state, err := daemon.FetchSleep(ctx, cli, s.name); err == nil && state.State == shoalapi.Awake {
		s.Sleep = &state
	}
}

// IsDone reports whether the tasks of the named service have ended for good, and well.
func (s *Status) IsDone(name string) bool {
	return slices.ContainsFunc(s.Services, func(service shoalapi.StackService) bool {
		return service.Name == name && s.describeProgress(service) == "done"
	})
}

func (s *Status) listNotes(service shoalapi.StackService) (notes []string) {
	isExplained := slices.ContainsFunc(service.Findings, status.IsCause) && !service.Steps.Held
	switch v := service.Verdict; {
	case v != nil && v.Health == shoalapi.HealthOK && service.State == string(status.Starting) && v.Running > 0:
	case service.State == string(status.Up) && service.Reason != "":
		notes = append(notes, service.Reason)
	case service.State != string(status.Up) && service.ID != "" && !isExplained:
		notes = append(notes, s.FindCause(service))
	}

	for _, f := range service.Findings {
		repeatsHold := service.Steps.Held && f.Kind == cluster.FindingWaiting
		repeatsReason := len(notes) > 0 && strings.HasSuffix(notes[0], f.Message)
		if !repeatsHold && !repeatsReason && f.Kind != cluster.FindingKilled { // a kill is past, or among the problems
			notes = append(notes, f.String())
		}
	}
	switch {
	case service.HasOpenPaths:
		notes = append(notes, "visitors must sign in, except at its open paths")
	case service.RequiresSignIn:
		notes = append(notes, "visitors must sign in")
	}
	if service.WaitsFor != "" {
		notes = append(notes, "waits for "+service.WaitsFor)
	}

	switch latest := deployed.Latest(s.Stack).Number; {
	case service.ID == "" || service.Revision == latest:
	case service.Revision > 0:
		notes = append(notes, fmt.Sprintf("runs revision %d", service.Revision))
	case s.describeProgress(service) != "stopped" && !service.Steps.Held:
		notes = append(notes, "changed since it was deployed: see 'shoal stack diff "+s.name+"'")
	}
	return notes
}

// FindCause says why a service is not up.
func (s *Status) FindCause(service shoalapi.StackService) string {
	if service.Steps.Held {
		return describeHookWait(service.Steps)
	}

	if i := slices.IndexFunc(service.Findings, status.IsCause); i >= 0 {
		return service.Findings[i].String()
	}

	// Without a finding, the newest error of a task is the best hint.
	var last swarm.TaskStatus
	for _, t := range s.tasks[service.ID] {
		if t.Status.Err != "" && !t.Status.Timestamp.Before(last.Timestamp) {
			last = t.Status
		}
	}

	cause := cmp.Or(service.Reason, service.State)
	if !strings.Contains(cause, last.Err) {
		cause += "; last error: " + last.Err
	}
	return cause
}

// Verdict returns an error that says what to do if the latest revision or a service has failed, or if a service that
// should serve does not.
func (s *Status) Verdict(ctx context.Context, cli *dryrun.Cli) error {
	latest := deployed.Latest(s.Stack)
	hasFailure := latest.State == cluster.RevisionFailed

	var down []string
	for _, service := range s.Services {
		hasFailure = hasFailure || service.State == string(status.Failed)
		if service.IsDown || isDown(service) {
			down = append(down, service.Name)
		}
	}

	f := failure{
		name:          s.name,
		stack:         s.Stack,
		outcome:       latest.Outcome,
		down:          down,
		mayTryOldCode: len(latest.Stayed) > 0 && len(down) > 0,
	}

	switch advised := f.chooseRecovery(); {
	case hasFailure && (advised.purpose == "" || advised.isOptional): // a deploy, a rollback or a restore
		return fmt.Errorf("stack %s has a failure: fix its cause and try again", s.name)
	case hasFailure:
		var offers []string
		for _, choice := range f.listChoices(advised) {
			offers = append(offers, choice.offer(choice.listRefused(ctx, cli, s.Stack)))
		}
		return fmt.Errorf("stack %s has a failure.\n%s", s.name, strings.Join(offers, "\n"))
	case len(s.Unmigrated) > 0:
		return fmt.Errorf("stack %s has data that is older than its code:\n"+
			"deploy it again, which runs the migrations", s.name)
	case len(down) > 0, len(s.listMissed()) > 0, len(s.listBlocked()) > 0:
		return output.WrapError(s.describeOutage())
	}
	return nil
}

// OfferProtection returns how to protect the stack, or "" if it is protected.
func (s *Status) OfferProtection() string {
	if s.IsProtected {
		return ""
	}
	return "\nTo refuse changes that would lose data, routes or variables:\n  shoal stack protect " + s.name + "\n"
}
