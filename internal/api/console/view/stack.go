package view

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/control/stack/operation"
)

// Stack returns a stack's objects and revisions.
func (r Reader) Stack(name string) (*wire.Stack, error) {
	if name == "" || !r.sees(name) {
		return nil, notFound("stack", name)
	}

	out := &wire.Stack{
		Name:     name,
		Services: r.serviceRows(func(stack string) bool { return stack == name }),
		Follow:   r.describeFollow(name),
		Policy:   r.describePolicy(name),
		Can: r.Allowed(name,
			"start-stack", "stop-stack", "restart-stack", "remove-stack",
			"deploy", "rollback-stack", "sync-stack", "rotate-secret", "rotate-config",
			"protect-stack", "change-variables", "change-git-settings", "disconnect-git",
			"rollback-with-data", "restore-stack", "begin-maintenance"),
	}
	if verdict, hasServices := r.judgeStacks()[name]; hasServices {
		out.Verdict = &verdict
	}

	out.Addresses = map[string][]string{}
	for _, svc := range r.Records.StackServices(name) {
		if addresses := r.listPortAddresses(svc); len(addresses) > 0 {
			out.Addresses[svc.Spec.Name] = addresses
		}
	}

	out.Problems, _ = r.listProblems(func(s cluster.AlertSubject) bool { return s.Stack == name })
	r.addStackObjects(out)
	out.Revisions = r.describeRevisions(name)
	out.Variables = r.listVariables(name)
	r.addAuthors(out)
	r.addRollout(out)
	r.addUnstoredVariables(out)
	r.addOperations(out)
	r.addPreviews(out)

	objects := len(out.Services) + len(out.Networks) + len(out.Secrets) + len(out.Configs) + len(out.Revisions)
	if objects == 0 && out.Follow == nil && out.Previews == nil {
		return nil, notFound("stack", name)
	}
	return out, nil
}

// addRollout adds what the API says of the stack's revisions, and which of them its services run.
func (r Reader) addRollout(out *wire.Stack) {
	ctx := roles.WithPerson(context.Background(), r.Person)
	measured := stack.Measured{Reports: r.Reports, Requests: r.Requests}
	inspected := stack.InspectStack(ctx, r.Records, measured, out.Name, r.Now, false)
	out.IsProtected, out.Timeline = inspected.IsProtected, inspected.Timeline
	out.Unmigrated, out.Reminders = inspected.Unmigrated, inspected.Reminders
	out.Maintenance = inspected.Maintenance
	if len(inspected.Revisions) == 0 {
		return
	}

	for i, o := range inspected.Revisions {
		shown := &out.Revisions[len(out.Revisions)-1-i]
		shown.State, shown.Origin, shown.Reason = o.State, o.Origin, o.Reason
		shown.WasLive, shown.WasWritten, shown.WentBack = o.WasLive, o.WasWritten, o.WentBack
		shown.Warnings = o.Warnings
	}

	out.Stages, out.Behind = inspected.Stages, map[string]int{}
	for _, s := range inspected.Services {
		switch {
		case s.ID == "", s.Revision == out.Revisions[0].Number:
		case s.Revision > 0:
			out.Behind[s.Name] = s.Revision
		case !s.Steps.Held && out.Revisions[0].State.HasEnded(): // on its way, it has parts of two revisions
			out.Changed = append(out.Changed, s.Name)
		}
	}
}

// addOperations adds the current operations. No client waits for those of the console, so only this tells of a failure.
func (r Reader) addOperations(out *wire.Stack) {
	for _, op := range operation.ListCurrent(r.Records, out.Name) {
		row := wire.Operation{Action: op.Action, CreatedAt: op.CreatedAt, HasFailed: !op.IsRunning()}
		if row.HasFailed && r.Person.May(roles.Operate, out.Name) {
			row.Failure = operation.DescribeFailure(op)
		}
		out.Operations = append(out.Operations, row)
	}
}

// listVariables returns a stack's stored variables, without their values.
func (s *Swarm) listVariables(stackName string) (rows []wire.VariableRow) {
	for _, v := range s.Records.VariablesForDeploy(stackName).Variables {
		rows = append(rows, wire.VariableRow{
			VariableID: v.VariableID,
			ChangedBy:  v.ChangedBy,
			ChangedAt:  v.ChangedAt,
		})
	}
	return rows
}

// addUnstoredVariables adds the variables without which the files of the last live revision cannot be read again.
func (r Reader) addUnstoredVariables(out *wire.Stack) {
	i := slices.IndexFunc(out.Revisions, func(revision wire.Revision) bool { return revision.WasLive })
	if i < 0 || !r.Person.May(roles.SeeValues, out.Name) {
		return
	}

	revision, err := cluster.ParseRevision(&r.listRevisions(out.Name)[i].Spec)
	if err != nil || revision.Variables == nil {
		return
	}

	stored := r.Records.VariablesForDeploy(out.Name)
	for _, id := range revision.Variables.Local {
		if _, isStored := stored.Find(id); !isStored {
			out.Unstored = append(out.Unstored, id)
		}
	}
}

func (s *Swarm) addStackObjects(out *wire.Stack) {
	for n := range store.List[*cluster.Network](s.Records) {
		if n.Spec.Labels[cluster.LabelStack] == out.Name {
			out.Networks = append(out.Networks, n.Spec.Name)
		}
	}
	for c := range store.List[*cluster.Secret](s.Records) {
		if c.Spec.Labels[cluster.LabelStack] == out.Name && c.VersionOf == "" {
			out.Secrets = append(out.Secrets, c.Spec.Name)
		}
	}
	for c := range store.List[*cluster.Config](s.Records) {
		if c.Spec.Labels[cluster.LabelStack] == out.Name && c.VersionOf == "" && cluster.RevisionNumber(&c.Spec) == 0 {
			out.Configs = append(out.Configs, c.Spec.Name)
		}
	}

	slices.Sort(out.Networks)
	slices.Sort(out.Secrets)
	slices.Sort(out.Configs)
}

// listRevisions returns a stack's revisions, newest first.
func (s *Swarm) listRevisions(stackName string) []*cluster.Config {
	revisions := slices.Clone(s.Records.Revisions(stackName))
	slices.Reverse(revisions)
	return revisions
}

// addAuthors finds the audit entry of each revision, which was written along with it.
func (s *Swarm) addAuthors(out *wire.Stack) {
	missing := map[string]*wire.Revision{}
	for i, r := range out.Revisions {
		missing[fmt.Sprint("revision ", r.Number)] = &out.Revisions[i]
	}

	for a := range s.Records.AuditNewestFirst() {
		if len(missing) == 0 {
			return
		}
		if a.Stack == out.Name && missing[a.Detail] != nil {
			missing[a.Detail].Who = a.Who
			delete(missing, a.Detail)
		}
	}
}

// LatestRevision returns the number of a stack's newest revision, or 0.
func (s *Swarm) LatestRevision(stackName string) int {
	if all := s.listRevisions(stackName); len(all) > 0 {
		return cluster.RevisionNumber(&all[0].Spec)
	}
	return 0
}

// Source returns the Compose files of STACK or STACK/REVISION.
func (r Reader) Source(ref string) (*wire.Source, error) {
	stackName, number, _ := strings.Cut(ref, "/")
	if err := r.Person.Check(roles.SeeValues, stackName); err != nil {
		return nil, err
	}

	for _, c := range r.listRevisions(stackName) {
		if number != "" && number != strconv.Itoa(cluster.RevisionNumber(&c.Spec)) {
			continue
		}

		stored, err := cluster.ParseRevision(&c.Spec)
		if err != nil {
			return nil, err
		}

		return &wire.Source{
			Revision:    cluster.RevisionNumber(&c.Spec),
			Latest:      r.LatestRevision(stackName),
			Files:       stored.Files,
			Attachments: stored.Attachments,
		}, nil
	}

	if number != "" {
		return nil, notFound("revision", number+" of stack "+stackName)
	}
	return &wire.Source{}, nil
}

// ConfigText returns the content of the named config.
func (r Reader) ConfigText(name string) (*wire.File, error) {
	c, ok := r.Records.ConfigByName(name)
	if !ok || !r.Person.May(roles.SeeValues, c.Spec.Labels[cluster.LabelStack]) {
		return nil, notFound("config", name)
	}
	if !utf8.Valid(c.Spec.Data) {
		return nil, errdefs.ErrInvalidArgument.WithMessage(
			"config " + name + " is not UTF-8 text: replace it with `shoal config rotate`")
	}
	return &wire.File{Name: name, Text: string(c.Spec.Data)}, nil
}
