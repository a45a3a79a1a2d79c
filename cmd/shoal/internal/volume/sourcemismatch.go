package volume

import (
	"context"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// warnOfSourceMismatch says so if a backup no longer matches the code or the passwords of the volume that it was made
// of. It is for a backup that goes into a spare volume, as a dump does. The user loads that by hand, so neither
// `status` nor a deploy will know the data's age.
func warnOfSourceMismatch(ctx context.Context, cli command.Cli, b cluster.Backup) {
	source, err := fetchVolume(ctx, cli, b.VolumeID)
	if err != nil || len(source.UsedBy) == 0 { // the backup may be from another swarm
		return
	}

	warn := func(text string) { progress.PrintAdvice(cli.Err(), "WARNING: "+daemon.Printable(text)) }
	if earlier, found := source.EarlierPasswords.Find(b.At); found {
		warn(earlier.Describe("the backup") + " after you load it. If they do, set the present password in the database.")
	}

	service, _ := splitSlot(source.UsedBy[0])
	user, err := cli.Client().ServiceInspect(ctx, service, client.ServiceInspectOptions{})
	name := user.Service.Spec.Labels[cluster.LabelStack]
	if err != nil || name == "" {
		return
	}

	var stack shoalapi.Stack
	path := shoalapi.PathStack.For(name) + "?brief=1"
	_, err = daemon.GetJSON(ctx, cli, path, &stack)
	if mark := b.DataMark(); err == nil && mark.Lacks(stack.DataMark) {
		warn("the backup " + mark.DescribeMismatch(stack.DataMark) + ". If you load it into a database of stack " +
			name + ", run the migrations yourself before you start the application.")
	}
}
