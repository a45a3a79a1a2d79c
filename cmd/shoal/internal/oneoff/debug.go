package oneoff

import (
	"context"
	"fmt"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/commands"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newDebugCommand(dockerCLI command.Cli) *cobra.Command {
	var image, user string
	cmd := &cobra.Command{
		Use:   "debug [OPTIONS] SERVICE|TASK [COMMAND] [ARG...]",
		Short: "Open a shell with debugging tools next to a task",
		Long: `Start a container with debugging tools on a task's node. The container shares
the task's processes and network, and you find the task's files under
/proc/1/root. This works even if the task's image has no shell. Shoal removes
the container when its command ends.`,
		Example: `  shoal debug shop_web.2
  shoal debug --image nicolaka/netshoot shop_web tcpdump -n port 80`,
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	cmd.Flags().StringVar(&image, "image", "busybox", "Image that provides the debugging tools")
	cmd.Flags().StringVarP(&user, "user", "u", "", `Username or UID (format: "<name|uid>[:<group|gid>]")`)
	arguments := parseFlagsAroundFirst(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return runDebug(cmd.Context(), dockerCLI, args[0], image, user, *arguments)
	}
	return cmd
}

// runDebug is docker/cli's `run` on the task's node. For an operator, the manager takes only the image, the command
// and the user from it.
func runDebug(ctx context.Context, dockerCLI command.Cli, ref, image, user string, arguments []string) error {
	targets, err := findTargets(ctx, dockerCLI, ref)
	if err != nil {
		return err
	}

	task := targets[0]
	headers := map[string]string{shoalapi.HeaderNode: task.nodeID, shoalapi.HeaderDebug: task.id}
	api, err := daemon.NewClientWith(dockerCLI.Client(), headers)
	if err != nil {
		return err
	}
	defer api.Close()

	flags, err := buildSharingFlags(ctx, api, task)
	if err != nil {
		return err
	}

	args := append([]string{"run", "--rm", "--interactive", "--user=" + user}, flags...)
	if dockerCLI.In().IsTerminal() && dockerCLI.Out().IsTerminal() {
		args = append(args, "--tty")
		fmt.Fprintf(dockerCLI.Err(), "Beside %s on %s. Its files are under /proc/1/root.\n",
			task.name, findNodeName(ctx, dockerCLI.Client(), task.nodeID))
	}

	docker := &cobra.Command{Use: "shoal", SilenceUsage: true, SilenceErrors: true}
	commands.AddCommands(docker, nodeCli{dockerCLI, managerPinger{api, dockerCLI.Client()}})
	docker.SetArgs(append(append(args, "--", image), arguments...))
	err = docker.ExecuteContext(ctx)

	if status, ok := err.(cli.StatusError); ok {
		status.Status = strings.Replace(status.Status, "run --help", "debug --help", 1)
		return status
	}
	return err
}

// managerPinger is a node's client that pings the manager, since an operator may reach a node only for a task.
type managerPinger struct {
	client.APIClient
	manager client.APIClient
}

func (p managerPinger) Ping(ctx context.Context, o client.PingOptions) (client.PingResult, error) {
	return p.manager.Ping(ctx, o)
}

// buildSharingFlags returns the flags of `run` that let a container see and trace a task. api is that of its node.
func buildSharingFlags(ctx context.Context, api client.APIClient, task target) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	found, err := api.ContainerInspect(ctx, task.container, client.ContainerInspectOptions{})
	if err != nil {
		return nil, fmt.Errorf("inspect task %s: %w", task.name, err)
	}

	shared := "container:" + task.container
	flags := []string{"--pid", shared, "--network", shared, "--cap-add", "SYS_PTRACE"}
	// AppArmor's default profile opens /proc/1/root only for a process with the same profile.
	if profile := found.Container.AppArmorProfile; profile != "" {
		flags = append(flags, "--security-opt", "apparmor="+profile)
	}
	return flags, nil
}
