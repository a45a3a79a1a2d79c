package deploy

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path"
	"sync/atomic"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// hostPathTimeout bounds asking all nodes for one path, of which hostPathRequests are asked at a time.
	hostPathTimeout  = time.Minute
	hostPathRequests = 32
)

// matchProjectPaths returns [compose.Options.MeansProjectPath]. It asks the nodes only about new mounts.
func matchProjectPaths(
	ctx context.Context, cli *dryrun.Cli, opts Options, before deployed.Stack,
) func(compose.Bind) (bool, error) {
	if !opts.Compose.IsComposeMode {
		return nil
	}

	answers := map[string]bool{} // by path
	return func(b compose.Bind) (bool, error) {
		if isInProject, isDeployed := findDeployedMeaning(before, b); isDeployed {
			return isInProject, nil
		}
		if answer, ok := answers[b.Path]; ok {
			return answer, nil
		}

		having, all, err := countNodesWithPath(ctx, cli, b.Path)
		if err != nil {
			return false, fmt.Errorf("cannot tell whether the nodes have %s (%w): write %s to copy it from here, "+
				"or the full path to bind it", b.Path, err, compose.FormatPath(b.Source))
		}

		// Some nodes have the path if the client runs on one of them. A copy then lets the task start on the others too.
		answers[b.Path] = having == 0 || having < all && !mayHoldData(b)
		return answers[b.Path], nil
	}
}

// findDeployedMeaning reports what the stack's services have made of a source so far, if they mount it.
func findDeployedMeaning(before deployed.Stack, b compose.Bind) (isInProject, isDeployed bool) {
	isBound := false
	for name, s := range before.Services {
		for _, m := range cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			isOwn := name == before.Name+"_"+b.Service && path.Clean(m.Target) == path.Clean(b.Target)
			isCopied := upload.IsMountOf(before.Name, before.State.Project, b.Source, m)
			switch {
			case isOwn && m.Type == mount.TypeBind:
				return false, true
			case isOwn && (isCopied || m.Type == mount.TypeTmpfs && m.ReadOnly):
				return true, true
			case isCopied:
				isInProject = true
			case m.Type == mount.TypeBind && path.Clean(m.Source) == b.Path:
				isBound = true
			}
		}
	}

	// A new mount must show the same files as the other services' mounts of the path.
	return isInProject && !isBound, isInProject || isBound
}

// mayHoldData reports whether a node's version of a source may have data that a copy from here would lack.
func mayHoldData(b compose.Bind) bool {
	info, err := os.Stat(b.Path)
	return err != nil || !b.ReadOnly || (!info.IsDir() && !info.Mode().IsRegular())
}

// countNodesWithPath returns how many nodes have a path, and how many there are. A node that does not answer is an
// error, since it may be the one with the data.
func countNodesWithPath(ctx context.Context, cli *dryrun.Cli, file string) (having, all int, err error) {
	ctx, cancel := context.WithTimeout(ctx, hostPathTimeout)
	defer cancel()

	nodes, err := cli.Client().NodeList(ctx, client.NodeListOptions{})

	var count atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(hostPathRequests)
	for _, n := range nodes.Items {
		group.Go(func() error {
			header := http.Header{}
			header.Set(shoalapi.HeaderNode, n.ID)
			node := daemon.WithHeader(cli.Cli, header) // a dry run asks the real nodes too
			route := shoalapi.PathHostPath + "?path=" + url.QueryEscape(file)

			var found shoalapi.HostPath
			if err := daemon.SendJSON(ctx, node, http.MethodPost, route, nil, &found); err != nil {
				return fmt.Errorf("node %s: %w", n.Description.Hostname, daemon.WithoutPreamble(err))
			}
			if found.Exists {
				count.Add(1)
			}
			return nil
		})
	}

	err = cmp.Or(err, group.Wait())
	if errdefs.IsPermissionDenied(err) { // a user who may not ask may not add a bind either
		return 0, len(nodes.Items), nil
	}
	return int(count.Load()), len(nodes.Items), err
}
