package observe

import (
	"context"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Report is what `status` and `deploy` print with --format json.
type Report struct {
	// Stack is empty if the command failed before it knew the name.
	Stack string
	// OK means that the command exits with 0. Otherwise Error has its message.
	OK    bool
	Error string `json:",omitempty"`
	// Revision is the stack's latest or, after a deploy, the one that it submitted. It is nil if there is none.
	Revision *cluster.Outcome
	Services []ServiceReport
	// Alerts lists those of the stack that fire and are not silenced.
	Alerts []cluster.AlertStatus `json:",omitempty"`
	// Sleep is set if services of the stack may sleep.
	Sleep *shoalapi.StackSleep `json:",omitempty"`
	// ChangesByHand lists those that the deploy has kept or undone or, for `status`, that the next deploy would undo.
	ChangesByHand []shoalapi.HandChange `json:",omitempty"`
	// Limitations lists, after a deploy, why the stack does not get all promises.
	Limitations []shoalapi.Limitation `json:",omitempty"`
	// Maintenance is set while the stack's routes are in maintenance.
	Maintenance *shoalapi.StackMaintenance `json:",omitempty"`
}

// ServiceReport is the state of one service in a [Report].
type ServiceReport struct {
	Name string
	// State says how far its current spec has come, and Reason why it is not "up".
	State  string
	Reason string `json:",omitempty"`
	// IsDown means that the service should serve, and does not.
	IsDown           bool
	Running, Desired uint64
	// Revision is the number of the revision whose spec the service has, or 0 if it was changed manually.
	Revision  int
	Addresses []string
	// Verdict says whether the service is as it should be. It is nil if the manager is too old, or has no leader.
	Verdict  *shoalapi.Verdict `json:",omitempty"`
	Findings []cluster.Finding
	// RequiresSignIn means that visitors of its routes must sign in to the team's console.
	RequiresSignIn bool `json:",omitempty"`
	// HasOpenPaths means that some paths are exempt from that.
	HasOpenPaths bool `json:",omitempty"`
}

// Report returns the status as `--format json` prints it. The caller sets OK and Error.
func (s *Status) Report(ctx context.Context, cli command.Cli) Report {
	report := Report{Stack: s.name, ChangesByHand: s.ChangesByHand}
	if latest := deployed.Latest(s.Stack); latest.Number > 0 {
		report.Revision = &latest.Outcome
	}
	if s.Maintenance != nil && s.Maintenance.IsOn {
		report.Maintenance = s.Maintenance
	}

	report.Sleep, report.Alerts = s.Sleep, s.Alerts

	book := readAddressBook(ctx, cli)
	book.isForPrograms = true
	for _, service := range s.Services {
		api := s.services[service.Name]
		row := ServiceReport{
			Name:      service.Name,
			State:     s.describeProgress(service),
			Reason:    service.Reason,
			IsDown:    service.IsDown,
			Revision:  service.Revision,
			Addresses: append([]string{}, book.find(ctx, &api, s.tasks[api.ID])...), // a script expects no null
			Findings:  append([]cluster.Finding{}, service.Findings...),

			RequiresSignIn: service.RequiresSignIn,
			HasOpenPaths:   service.HasOpenPaths,
		}
		if !s.IsStale {
			row.Verdict = service.Verdict
		}
		if counts := api.ServiceStatus; counts != nil {
			row.Running, row.Desired = counts.RunningTasks, counts.DesiredTasks
		}

		report.Services = append(report.Services, row)
	}
	return report
}

// ReportRevision returns the state of a stack with the outcome of a submitted revision, which may be a zero one. It
// also works after ctx has ended. The caller sets OK and Error.
func ReportRevision(ctx context.Context, cli *dryrun.Cli, name, revisionID string) (Report, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout)
	defer cancel()

	survey, err := ReadStatus(ctx, cli, name)
	if err != nil {
		return Report{}, err
	}

	rewriteHookNames(&survey.Stack, cli.Hide)
	current := survey.Report(ctx, cli)
	report := Report{Services: current.Services, Maintenance: current.Maintenance}
	if outcome := deployed.FindOutcome(survey.Stack, revisionID); outcome.ID != "" {
		report.Revision = &outcome
	}
	return report, nil
}
