package volume

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const maintenanceTimeout = time.Minute

// Outage describes the planned outage of one node.
type Outage struct {
	NodeID, NodeName string
	// StopsTasks is set for a reboot. In an upgrade only the daemon restarts.
	StopsTasks bool
	// LosesQuorum means that the managers have no majority meanwhile.
	LosesQuorum bool
}

// AnnounceOutages names the tasks with data that the outages will stop or pause.
func AnnounceOutages(ctx context.Context, cli command.Cli, outages []Outage) error {
	ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
	defer cancel()

	all, err := fetchTracked(ctx, cli)
	for _, o := range outages {
		for _, v := range all {
			if effect := o.describeEffect(v); effect != "" {
				fmt.Fprintln(cli.Out(), progress.Wrap(effect, "  "))
			}
		}
	}
	return err
}

// describeEffect returns what the outage does to the tasks of a volume, or "".
func (o Outage) describeEffect(v cluster.VolumeStatus) string {
	const waits = " The volume does not fail over meanwhile, so no write is lost."

	users := fmt.Sprintf("%s (volume %s)", text.List(v.UsedBy), v.Name)
	stops := fmt.Sprintf("%s will be down until %s is back.", users, o.NodeName)
	pauses := fmt.Sprintf("%s may be paused or restarted while Shoal on %s is down.", users, o.NodeName)

	isHere, failsOver := v.HomeID == o.NodeID, v.Settings.RecoverAfter > 0
	switch {
	case len(v.UsedBy) == 0:
		return ""
	case isHere && o.StopsTasks && failsOver:
		return stops + waits
	case isHere && o.StopsTasks:
		return stops
	case isHere && failsOver: // nothing renews its lease
		return pauses + waits
	case o.LosesQuorum && failsOver:
		return pauses
	}
	return ""
}

// SuspendFailover makes a node's volumes, and a standby cluster, wait for the node through an outage that begins within
// the window. Call resume only once the node is back: a node that is late still has writes that its replicas lack.
func SuspendFailover(
	ctx context.Context, cli command.Cli, nodeID string, window time.Duration,
) (resume func(context.Context) error, err error) {
	ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
	defer cancel()

	setWindow := func(ctx context.Context, window time.Duration) error {
		req := shoalapi.MaintenanceRequest{Node: nodeID, Window: min(window, cluster.MaxMaintenance)}
		return daemon.SendJSON(ctx, cli, http.MethodPost, shoalapi.PathVolumeMaintenance, req, nil)
	}

	return func(ctx context.Context) error { return setWindow(ctx, 0) }, setWindow(ctx, window)
}

// CheckStranded returns an error if a drain of the node would wait forever, because it has lost data that only a user
// can recover. It names the lost volumes that may still recover by themselves.
func CheckStranded(ctx context.Context, cli command.Cli, nodeID string) error {
	ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
	defer cancel()

	all, err := fetchTracked(ctx, cli)
	if err != nil {
		return err
	}
	return checkNoneStranded(cli.Out(), all, nodeID)
}

func checkNoneStranded(w io.Writer, all []cluster.VolumeStatus, nodeID string) error {
	var stranded []string
	for _, v := range all {
		for _, p := range v.Problems {
			switch {
			case v.HomeID != nodeID || p.Kind != cluster.VolumeLost:
			case v.Settings.RecoverAfter > 0:
				fmt.Fprintln(w, progress.Wrap("Tasks cannot move until their data is recovered: "+p.Text, "  "))
			default:
				stranded = append(stranded, progress.Wrap(p.Text, "  "))
			}
		}
	}

	if len(stranded) == 0 {
		return nil
	}
	return fmt.Errorf("its tasks cannot move without their data\n%s\n"+
		"Then run this command again, or add --force to leave the data behind", strings.Join(stranded, "\n"))
}
