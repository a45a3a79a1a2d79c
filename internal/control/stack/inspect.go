package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/executor"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/maintenance"
	"shoal.dev/shoal/internal/control/stack/operation"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/stack/variables"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// Stack returns the state of a stack; see [shoalapi.PathStack].
func (c *Controller) Stack(ctx context.Context, name string, isBrief bool) (*shoalapi.Stack, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	return InspectStack(ctx, snap, Measured{m.LatestUsage(), m.LatestRequests()}, name, m.Store.Now(), isBrief), nil
}

// Measured holds what a manager knows besides the records. Either part may be zero.
type Measured struct {
	// Reports has the nodes' latest reports, by node ID.
	Reports map[string]*usage.Report
	// Requests is what the edges have counted in the [usage.RecentWindow].
	Requests usage.RequestSums
}

// InspectStack returns what the person in ctx gets of a stack. One that they do not see is as if absent.
func InspectStack(
	ctx context.Context,
	snap *store.Snapshot,
	measured Measured,
	name string,
	now time.Time,
	isBrief bool,
) *shoalapi.Stack {
	reader, out := visible.To(ctx), shoalapi.Stack{TakesSubmissions: true, SupportsSafeDeploys: true}
	if !reader.SeesStack(name) {
		return &out
	}

	stack := history.LoadStack(snap, name)
	outcomes := history.MarkReplaced(history.ListOutcomes(snap, stack))
	out.RollbackTarget, out.IsProtected = history.FindRollbackTarget(outcomes), stack.IsProtected

	out.Project, out.RemovedImages = stack.Project, stack.RemovedImages
	out.Maintenance = maintenance.Inspect(snap, name)
	out.DataMark, out.Unmigrated = rollout.NeededMark(snap, name), rollout.ListUnmigrated(snap, name)
	out.Reminders = slices.Concat(describePauses(snap, name), describeBadDisks(snap, measured.Reports, name),
		describeBypasses(snap, name), describeOpenDatabases(snap, name),
		variables.DescribeAwaited(snap, name), describeOperations(reader, snap, name))

	var blockedRoutes map[string][]string
	if !isBrief {
		blockedRoutes = control.DescribeBlockedRoutes(reader, snap, name)
		out.ChangesByHand = drift.Scan(snap, name).ListUndoneByDeploy(snap)
		out.Alerts = listFiringAlerts(reader, snap, name, now)
	}

	out.HasVariables, out.Sleep = variables.Exist(snap, name), describeSleep(snap, name, now)
	revisions := make([]cluster.Revision, len(outcomes))
	for i, config := range snap.Revisions(name) {
		if !isBrief {
			revisions[i] = history.ReadRevision(config)
		}

		out.Revisions = append(out.Revisions, shoalapi.StackRevision{
			Outcome:   outcomes[i],
			CreatedAt: config.CreatedAt,
			Services:  len(revisions[i].Services),
			Files:     len(revisions[i].Files),
			Commit:    revisions[i].Commit,
		})
	}

	out.Source = describeSource(snap, stack, outcomes)
	if executor.FindSuccessor(snap, stack) != nil {
		stack.Rollout = nil
	}
	view := rollout.NewView(snap, stack, now)
	out.Stages = view.Stages(stack.Latest())
	if n := len(out.Revisions); n > 0 && stack.Rollout != nil && stack.Latest().State == cluster.RevisionSuperseded {
		// The end of a rollout does not interrupt a migration, which may have succeeded since.
		latest := &out.Revisions[n-1]
		latest.Migrated = strlist.AddSorted(slices.Clone(latest.Migrated), view.ListMigrated()...)
	}

	timeline := restorepoint.ReadHistory(snap, name)
	out.Checkpoints = timeline.DescribeCheckpoints()
	if !isBrief {
		out.Timeline = timeline.Timeline()
	}

	var unstarted []string
	for _, op := range operation.ListCurrent(snap, name) {
		unstarted = append(unstarted, operation.ListUnstarted(snap, op)...)
	}

	signals := GatherSignals(snap, measured.Requests, now)
	for _, s := range snap.StackServices(name) {
		progress, assessed := view.Verdict(s.Spec.Name), status.Assess(snap, s, now, signals, status.ForPeople)
		if restarts := assessed.Restarts; progress.State == status.Up && s.JobStatus == nil && restarts.Count > 0 {
			progress.Reason = status.KeepsRestarting + ": " + status.DescribeTask(snap, restarts.Last)
		}

		requiresSignIn, hasOpenPaths := describeSignIn(snap, s)
		out.Services = append(out.Services, shoalapi.StackService{
			Name:     s.Spec.Name,
			ID:       s.ID,
			Verdict:  new(assessed.Verdict),
			State:    string(progress.State),
			Reason:   progress.Reason,
			Findings: diagnose(snap, stack, s, now),
			IsDown:   assessed.LacksServer() || slices.Contains(unstarted, s.ID),
			Outage:   view.Outage(s.Spec.Name),
			Revision: findRevisionOf(snap, s, outcomes, revisions),
			Ports:    s.Endpoint.Ports,
			Steps:    control.InspectHooks(reader, snap, s),
			Canary:   control.InspectCanaries(reader, snap, s),

			EarlyFindings:  status.ListEarlyFindings(snap, s, now),
			RequiresSignIn: requiresSignIn,
			HasOpenPaths:   hasOpenPaths,
			BlockedRoutes:  blockedRoutes[s.Spec.Name],
		})
	}

	if stack.IsRollingOut() {
		out.Services = addWaits(out.Services, stack.Rollout, view)
	}
	return new(reader.Stack(name, out))
}

// describeSource returns what the newest revision has read that was not rolled back automatically.
func describeSource(snap *store.Snapshot, stack *cluster.Stack, outcomes []cluster.Outcome) shoalapi.StackSource {
	var revision cluster.Revision
	for i, config := range slices.Backward(snap.Revisions(stack.ID)) {
		if !outcomes[i].WentBack {
			revision = history.ReadRevision(config)
			break
		}
	}

	source := shoalapi.StackSource{Profiles: cmp.Or(revision.Variables, &cluster.VariableUse{}).Profiles}
	for _, file := range revision.Files {
		source.Files = append(source.Files, file.Name)
	}

	inputs := cmp.Or(stack.InputsInForce(), &cluster.Inputs{})
	source.IgnoredFiles, source.UsesDefaultFiles = inputs.IgnoredFiles, inputs.UsesDefaultFiles
	source.EnvFiles = destructive.ListPlaceholderFiles(inputs)
	return source
}

// diagnose returns the findings of a stack's service. If the latest rollout has not touched the service, an earlier
// rollback is left out, because its cause would pass for that of the latest revision.
func diagnose(snap *store.Snapshot, stack *cluster.Stack, s *cluster.Service, now time.Time) []cluster.Finding {
	isUntouched := stack.Rollout != nil && s.Version.Index <= stack.Rollout.BaseIndex
	return slices.DeleteFunc(status.Diagnose(snap, s, now), func(f cluster.Finding) bool {
		return isUntouched && f.WasRolledBack
	})
}

// findRevisionOf returns the number of the newest revision with the spec that a service's replicas get, or 0.
func findRevisionOf(snap *store.Snapshot, s *cluster.Service, outcomes []cluster.Outcome, all []cluster.Revision) int {
	spec, number := s.SpecInForce(), 0
	for i, r := range slices.Backward(all) {
		switch {
		case spec == nil || !history.HasSpecOf(snap, r, spec):
		case outcomes[i].WentBack: // only if the service has stayed
			number = cmp.Or(number, outcomes[i].Number)
		default:
			return outcomes[i].Number
		}
	}
	return number
}

// addWaits adds the services that a rollout has yet to create, and says what each one waits for.
func addWaits(services []shoalapi.StackService, r *cluster.Rollout, view *rollout.View) []shoalapi.StackService {
	for _, c := range r.Changes {
		if c.Spec != nil && view.Verdict(c.Name).State == "" && len(r.Undo) == 0 {
			services = append(services, shoalapi.StackService{Name: c.Name, State: string(status.Starting)})
		}
	}

	for i, s := range services {
		services[i].WaitsFor = view.WaitsFor(s.Name)

		// Until the leader has made a change that is due, "up" describes the earlier spec.
		isDue := slices.ContainsFunc(r.Changes, func(c *cluster.ServiceChange) bool {
			return c.Name == s.Name && c.Progress == cluster.ChangeWaits
		})
		if isDue && len(r.Undo) == 0 && s.State == string(status.Up) {
			services[i].WaitsFor = cmp.Or(services[i].WaitsFor, "its turn")
		}
	}
	slices.SortFunc(services, func(a, b shoalapi.StackService) int { return cmp.Compare(a.Name, b.Name) })
	return services
}

// describeBadDisks returns a sentence for each node that has tasks of the stack and a full or unwritable disk. A
// program there may look healthy while its writes fail, or report only an exit code, which looks like a bad release.
func describeBadDisks(snap *store.Snapshot, reports map[string]*usage.Report, stack string) (lines []string) {
	for n := range store.List[*cluster.Node](snap) {
		if line := describeDisk(snap, n, reports[n.ID]); line != "" && hasTaskOn(snap, stack, n.ID) {
			lines = append(lines, line)
		}
	}

	slices.Sort(lines)
	return lines
}

// describeDisk returns what is wrong with a node's disk and what to do, or "". report may be nil.
func describeDisk(snap *store.Snapshot, n *cluster.Node, report *usage.Report) string {
	switch {
	case report != nil && report.Limits != nil && report.Limits.DiskFault != "":
		fault := report.Limits.DiskFault
		return fmt.Sprintf("%s %s, so tasks there cannot write: %s.",
			homes.Hostname(snap, n.ID), fault.Describe(), fault.Advise())
	case n.DiskFull > 0:
		return fmt.Sprintf("%s has a full disk, so tasks there may fail or not start. "+
			"Free space before you deploy or roll back: see 'shoal --node %[1]s system df'.", homes.Hostname(snap, n.ID))
	}
	return ""
}

// hasTaskOn reports whether a node has a task of the stack. Ended tasks count, because the disk may have ended them.
func hasTaskOn(snap *store.Snapshot, stack, nodeID string) bool {
	for _, s := range snap.StackServices(stack) {
		for t := range snap.TasksByService(s.ID) {
			if t.NodeID == nodeID {
				return true
			}
		}
	}
	return false
}

// Verdicts returns the verdicts on the services of a stack or, if that is "", on all; see [shoalapi.PathVerdicts].
func (c *Controller) Verdicts(ctx context.Context, stack string) ([]shoalapi.Verdict, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	reader, now := visible.To(ctx), m.Store.Now()
	signals := GatherSignals(snap, m.LatestRequests(), now)

	verdicts := []shoalapi.Verdict{}
	for s := range visible.List[*cluster.Service](reader, snap) {
		if stack == "" || s.Spec.Labels[cluster.LabelStack] == stack {
			verdicts = append(verdicts, reader.Verdict(status.Assess(snap, s, now, signals, status.ForPeople).Verdict))
		}
	}

	slices.SortFunc(verdicts, func(a, b shoalapi.Verdict) int { return cmp.Compare(a.Name, b.Name) })
	return verdicts, nil
}

// GatherSignals returns what verdicts need besides the records. requests is of the [usage.RecentWindow].
func GatherSignals(snap *store.Snapshot, requests usage.RequestSums, now time.Time) status.Signals {
	return status.Signals{Requests: requests, LostVolumes: homes.DescribeLosses(snap, now)}
}

// listFiringAlerts returns the alerts about a stack that fire, whose rules still hold, and that nobody has silenced.
func listFiringAlerts(reader visible.View, snap *store.Snapshot, stack string, now time.Time) []cluster.AlertStatus {
	list := snap.Alerts(now, false)
	list.Alerts = slices.DeleteFunc(list.Alerts, func(a cluster.AlertStatus) bool {
		return a.Subject.Stack != stack || !a.Firing() || !a.EndedAt.IsZero() || a.SilencedBy != ""
	})
	return reader.Alerts(list).Alerts
}
