package volume

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// warnOfMismatch says so if a backup does not match the code of a stack that uses the volume.
func warnOfMismatch(ctx context.Context, cli command.Cli, v *cluster.VolumeStatus, b cluster.Backup) {
	users := map[string][]swarm.ServiceSpec{} // by stack

	services, _ := cli.Client().ServiceList(ctx, client.ServiceListOptions{}) // a restore must also work without them
	for _, s := range services.Items {
		if name := s.Spec.Labels[cluster.LabelStack]; name != "" && deployed.UsesVolume(&s.Spec, v) {
			users[name] = append(users[name], s.Spec)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(users)) {
		// After an error, `status` still shows the mismatch.
		var stack shoalapi.Stack
		path := shoalapi.PathStack.For(name) + "?brief=1"
		_, _ = daemon.GetJSON(ctx, cli, path, &stack)

		// Only migrations leave a mark, so a program that upgrades its own files is judged by its revisions.
		mismatch := b.DataMark().DescribeMismatch(stack.DataMark)
		if mismatch == "" {
			mismatch = describeNewerCode(users[name], fetchRevisionsUntil(ctx, cli, name, stack.Revisions, b.At))
		}
		if mismatch == "" {
			continue
		}

		warning := "WARNING: the backup " + mismatch + "."
		if b.DataMark().Lacks(stack.DataMark) {
			warning += " Deploy stack " + name + " after the restore, which runs the migrations."
		}
		warning += " To restore code and data together, use 'shoal stack restore " + name + "'."
		fmt.Fprintln(cli.Err(), progress.Wrap(daemon.Printable(warning), "  "))
	}
}

// pastRevision is a revision of a stack with what became of it.
type pastRevision struct {
	cluster.Outcome
	specs map[string]swarm.ServiceSpec
}

// fetchRevisionsUntil returns those of a stack's revisions that were created before a time and can be read, the oldest
// first.
func fetchRevisionsUntil(
	ctx context.Context, cli command.Cli, stack string, history []shoalapi.StackRevision, until time.Time,
) (revisions []pastRevision) {
	configs, _ := deployed.Revisions(ctx, cli.Client(), stack) // a restore must also work without them
	for _, config := range configs {
		i := slices.IndexFunc(history, func(r shoalapi.StackRevision) bool { return r.ID == config.ID })
		revision, err := cluster.ParseRevision(&config.Spec)
		if i >= 0 && err == nil && config.CreatedAt.Before(until) {
			revisions = append(revisions, pastRevision{history[i].Outcome, revision.Services})
		}
	}
	return revisions
}

// describeNewerCode returns how a backup differs from the code of the volume's users, if one of them has returned to
// older code since, or "". revisions has those from before the backup. The text continues the name of the data.
func describeNewerCode(users []swarm.ServiceSpec, revisions []pastRevision) string {
	for _, user := range users {
		var codes []string // those that the service has had
		var number int     // the revision of the last of them
		for _, r := range revisions {
			spec, isPart := r.specs[user.Name]
			if isPart && (!r.WentBack || slices.Contains(r.Stayed, user.Name)) {
				codes, number = append(codes, cluster.CodeOf(&spec)), r.Number
			}
		}

		// Code is as old as its first revision, because a rollback brings it again.
		present := slices.Index(codes, cluster.CodeOf(&user))
		isOlder := present >= 0 && present < slices.Index(codes, codes[len(codes)-1])
		if isOlder && !cluster.HasCompatibleData(&user) {
			return fmt.Sprintf("has the data of revision %d, which the older code of %s may be unable to read",
				number, user.Name)
		}
	}
	return ""
}
