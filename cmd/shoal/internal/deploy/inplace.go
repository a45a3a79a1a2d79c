package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// The values of [Options.Mounts], and of --mounts.
const (
	// MountsBind makes each ./ mount a plain host folder, as in Compose.
	MountsBind = "bind"
	// MountsUpload makes them copies and lasting folders.
	MountsUpload = "upload"
)

// usesOwnSocket reports whether the client talks to the node that it runs on, as far as it can tell.
func usesOwnSocket(cli command.Cli) bool {
	return strings.HasPrefix(cli.Client().DaemonHost(), "unix:") && os.Getenv(daemon.EnvNode) == ""
}

// keepMountsInPlace returns the options with the folder that the stack's ./ mounts bind, if it has one.
func keepMountsInPlace(opts Options, before deployed.Stack) Options {
	if project := before.State.Project; opts.Mounts == "" && opts.preview().ID == "" && project.BindsOn != "" {
		opts.Compose.BindsOn, opts.Compose.BindsDir = project.BindsOn, project.Dir
	}
	return opts
}

// chooseMounts returns the options with the folder that a deploy's ./ mounts bind, or an error if it may not.
func chooseMounts(ctx context.Context, s session, opts Options, before deployed.Stack) (Options, error) {
	project := before.State.Project
	if opts.HasNoFolder || (opts.Mounts != MountsBind && opts.Compose.BindsOn == "") {
		return opts, nil
	}

	switch {
	case opts.preview().ID != "":
		return opts, errors.New("a preview never shares the folder's files with its stack: leave out --mounts bind")
	case !opts.Compose.IsComposeMode:
		return opts, errors.New("--mounts bind needs the compatibility mode compose: add --mode compose")
	}

	dir, node, err := findOwnFolder(ctx, s, opts)
	switch isSame := err == nil && dir == project.Dir && node == project.BindsOn; {
	case isSame, opts.onlyListsFiles:
	case opts.Mounts != MountsBind:
		return opts, fmt.Errorf("stack %s mounts its folder %s on %s in place: deploy it there, through that node's socket. "+
			"If the folder has moved here with its data, add --mounts bind", opts.Stack, project.Dir, project.Host)
	case err != nil:
		return opts, err
	case project.BindsOn == "" && hasLastingFolders(before) && !slices.Contains(opts.Allow, shoalapi.AllowData):
		return opts, fmt.Errorf("stack %s has the data of its ./ mounts in volumes, which a bind would not show: stop it, "+
			"run 'shoal files pull', and add --allow data", opts.Stack)
	default:
		s.out.Printf("The ./ mounts use %s in place.\nTheir files have no rollback, no undo and no backup.", dir)
	}

	opts.Compose.BindsOn, opts.Compose.BindsDir = cmp.Or(node, project.BindsOn), cmp.Or(dir, project.Dir)
	return opts, nil
}

// findOwnFolder returns the project's folder and the ID of the node that has it.
func findOwnFolder(ctx context.Context, s session, opts Options) (dir, node string, err error) {
	if !opts.hasOwnFolder() || !usesOwnSocket(s.cli) {
		return "", "", errors.New("--mounts bind works only on the server itself, through its own socket")
	}
	if err := daemon.CheckRole(ctx, s.cli, cluster.RoleAdmin, opts.Stack); err != nil {
		return "", "", err
	}

	file, err := filepath.Abs(opts.Compose.Files[0])
	if err != nil {
		return "", "", err
	}

	// A socket can be forwarded from another machine.
	var found shoalapi.HostPath
	route := shoalapi.PathHostPath + "?path=" + url.QueryEscape(file)
	if err := daemon.SendJSON(ctx, s.cli.Cli, http.MethodPost, route, nil, &found); err != nil {
		return "", "", err
	}
	if !found.Exists {
		return "", "", fmt.Errorf("--mounts bind needs the project on the node, which lacks %s", file)
	}

	info, err := s.cli.Cli.Client().Info(ctx, client.InfoOptions{})
	return filepath.Dir(file), info.Info.Swarm.NodeID, err
}

// hasLastingFolders reports whether a stack has data of ./ mounts in volumes.
func hasLastingFolders(before deployed.Stack) bool {
	for _, s := range before.Services {
		for _, m := range cmp.Or(s.Spec.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
			if !m.ReadOnly && cluster.IsFromFolder(before.Name, m) {
				return true
			}
		}
	}
	return len(before.State.Project.Folders) > 0
}
