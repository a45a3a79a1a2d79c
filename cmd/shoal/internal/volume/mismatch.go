package volume

import (
	"context"
	"fmt"
	"net/http"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// warnOfMismatch says so if a backup does not match the code of a stack that uses the volume.
func warnOfMismatch(ctx context.Context, cli command.Cli, v *cluster.VolumeStatus, b cluster.Backup) {
	seen := map[string]bool{"": true}
	for _, slot := range v.UsedBy {
		service, _ := splitSlot(slot)
		found, err := cli.Client().ServiceInspect(ctx, service, client.ServiceInspectOptions{})
		name := found.Service.Spec.Labels[cluster.LabelStack]
		if err != nil || seen[name] {
			continue
		}
		seen[name] = true

		// An older daemon knows no marks. After any other error, `status` still shows the mismatch.
		var stack shoalapi.Stack
		path := shoalapi.PathStack.For(name) + "?brief=1"
		_, _ = daemon.DoJSON(ctx, cli, http.MethodGet, path, daemon.MaxLongResponse, &stack)

		if warning := describeMismatch(daemon.Printable(name), b.DataMark(), stack.DataMark); warning != "" {
			fmt.Fprintln(cli.Err(), progress.Wrap("WARNING: "+warning, "  "))
		}
	}
}

func describeMismatch(stack string, data, needed cluster.DataMark) string {
	mismatch := data.DescribeMismatch(needed)
	if mismatch == "" {
		return ""
	}

	warning := "the backup " + mismatch + "."
	if data.Lacks(needed) {
		warning += " Deploy stack " + stack + " after the restore, which runs the migrations."
	}
	return warning + " To restore code and data together, use 'shoal stack restore " + stack + "'."
}
