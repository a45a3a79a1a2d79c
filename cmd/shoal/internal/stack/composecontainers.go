package stack

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/internal/cluster"
)

// This file has the commands that look at, or into, the containers of services.

// namedTask is a task with its service.
type namedTask struct {
	swarm.Task
	name    string // SERVICE.SLOT
	service swarm.Service
}

func containerOf(t swarm.Task) string {
	if t.Status.ContainerStatus == nil {
		return ""
	}
	return t.Status.ContainerStatus.ContainerID
}

// listContainers returns the tasks that are alive, by service and slot. For a service without any, it returns the last
// task of each slot that has a container.
func (p *project) listContainers(ctx context.Context, services []swarm.Service) (found []namedTask, _ error) {
	tasks, err := p.listTasks(ctx, services...)
	for _, s := range services {
		var alive, ended []namedTask
		for _, t := range tasks {
			record := &cluster.Task{Task: t, ServiceName: s.Spec.Name}
			named := namedTask{Task: t, name: record.Name(), service: s}
			switch {
			case t.ServiceID != s.ID || containerOf(t) == "":
			case isAlive(t) && record.WantsToRun():
				alive = append(alive, named)
			case !slices.ContainsFunc(ended, func(newer namedTask) bool { return newer.name == named.name }):
				ended = append(ended, named)
			}
		}

		if len(alive) == 0 {
			alive = ended
		}
		found = append(found, alive...)
	}
	return found, err
}

// findContainers is listContainers for the services with these names, or else all.
func (p *project) findContainers(ctx context.Context, role cluster.Role, names []string) ([]namedTask, error) {
	services, err := p.findServices(ctx, role, names)
	if err != nil {
		return nil, err
	}
	return p.listContainers(ctx, services)
}

// findReplicas returns at least one container of a service: that of --index, or else all.
func (p *project) findReplicas(cmd *cobra.Command, role cluster.Role, name string) ([]namedTask, error) {
	tasks, err := p.findContainers(cmd.Context(), role, []string{name})
	if err != nil {
		return nil, err
	}

	if index, _ := cmd.Flags().GetInt("index"); index != 0 {
		name = fmt.Sprintf("%s.%d", name, index)
		tasks = slices.DeleteFunc(tasks, func(t namedTask) bool { return t.Slot != index })
	}

	acceptsStopped := cmd.Name() == "cp"
	if len(tasks) > 0 && (acceptsStopped || isAlive(tasks[0].Task)) {
		return tasks, nil
	}
	return nil, fmt.Errorf("%s is not running: see 'shoal status %s'", name, p.name)
}

func (p *project) newCopyCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "cp [OPTIONS] SOURCE DESTINATION",
		Short: "Copy files between a service and this machine",
		Long: `Copy files from a service's first replica, or to all its replicas. One side is
SERVICE:PATH. The other is a local path, or "-" for a tar stream.`,
		Args: cli.ExactArgs(2),
		RunE: p.copyFiles,
	})
	cmd.Flags().BoolP("archive", "a", false, "Keep the owners of the files")
	cmd.Flags().BoolP("follow-link", "L", false, "Follow a symbolic link in the source")
	cmd.Flags().Int("index", 0, "Use only the replica with this number")
	return cmd
}

func (p *project) copyFiles(cmd *cobra.Command, args []string) error {
	isDownload := isServicePath(args[0])
	if isDownload == isServicePath(args[1]) {
		return errors.New("exactly one side must be SERVICE:PATH, as in 'shoal compose cp db:/dump.sql .'")
	}

	remote := slices.IndexFunc(args, isServicePath)
	service, path, _ := strings.Cut(args[remote], ":")
	tasks, err := p.findReplicas(cmd, cluster.RoleOperator, service)
	switch {
	case err != nil:
		return err
	case isDownload:
		tasks = tasks[:1]
	case args[0] == "-" && len(tasks) > 1:
		return fmt.Errorf("standard input can go to only one replica of %s: add --index", service)
	}

	for _, t := range tasks {
		args[remote] = containerOf(t.Task) + ":" + path
		err := delegate(cmd, "cp", fmt.Sprint("--archive=", isSet(cmd.Flags(), "archive")),
			fmt.Sprint("--follow-link=", isSet(cmd.Flags(), "follow-link")), "--", args[0], args[1])
		if err != nil {
			return fmt.Errorf("task %s: %w", t.name, err)
		}
	}
	return nil
}

// isServicePath reports whether an argument of cp is SERVICE:PATH, by Docker's rule.
func isServicePath(arg string) bool {
	return strings.Contains(arg, ":") && !filepath.IsAbs(arg) && !strings.HasPrefix(arg, ".")
}

func (p *project) newTopCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{Use: "top [SERVICE...]", Short: "List the processes of the running tasks"})
	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		tasks, err := p.findContainers(cmd.Context(), cluster.RoleOperator, names)
		errs := []error{err}
		for _, t := range tasks {
			if !isAlive(t.Task) {
				continue
			}

			fmt.Fprintln(p.cli.Out(), t.name)
			if err := delegate(cmd, "container top", containerOf(t.Task)); err != nil {
				errs = append(errs, fmt.Errorf("task %s: %w", t.name, err))
			}
			fmt.Fprintln(p.cli.Out())
		}
		return errors.Join(errs...)
	}
	return cmd
}

func (p *project) newPortCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "port [OPTIONS] SERVICE PRIVATE_PORT",
		Short: "Print the published port for a container's port",
		Args:  cli.ExactArgs(2),
	})
	cmd.Flags().Int("index", 0, "Number of the replica (default: the first running replica)")
	protocol := cmd.Flags().String("protocol", "tcp", `Protocol of the port ("tcp", "udp")`)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		target, err := strconv.ParseUint(args[1], 10, 16)
		if err != nil {
			return fmt.Errorf("invalid port %q: give a number from 1 to 65535", args[1])
		}

		tasks, err := p.findReplicas(cmd, cluster.RoleViewer, args[0])
		if err != nil {
			return err
		}

		// Only the task knows a port that its node has chosen.
		t := tasks[0]
		for _, port := range slices.Concat(t.Status.PortStatus.Ports, t.service.Endpoint.Ports) {
			isAsked := port.TargetPort == uint32(target) && strings.EqualFold(string(port.Protocol), *protocol)
			if isAsked && port.PublishedPort != 0 {
				fmt.Fprintln(p.cli.Out(), observe.FindPortAddress(cmd.Context(), p.cli, &t.service, t.NodeID, port))
				return nil
			}
		}
		return fmt.Errorf("%s does not publish port %d/%s: see 'shoal status %s'", args[0], target, *protocol, p.name)
	}
	return cmd
}
