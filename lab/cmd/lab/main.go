// Command lab creates, disrupts and removes a lab of Shoal hosts on this machine. The Makefile calls it; see package
// lab.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/images"
)

// command is a subcommand. setup defines its flags and returns the action to run once they are parsed.
type command struct {
	name, help string
	setup      func(*flag.FlagSet) action
}

// action is the body of a subcommand.
type action func(context.Context, *lab.Lab) error

var errUsage = errors.New("usage")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	err := run(ctx, os.Args[1:])
	switch {
	case err == nil:
	case errors.Is(err, errUsage), errors.Is(err, flag.ErrHelp):
		os.Exit(2)
	default:
		fmt.Fprintln(os.Stderr, "lab:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	all := commands()
	if len(args) == 0 {
		return usage(all)
	}

	i := slices.IndexFunc(all, func(c command) bool { return c.name == args[0] })
	if i < 0 {
		return usage(all)
	}

	fs := flag.NewFlagSet("lab "+all[i].name, flag.ContinueOnError)
	do := all[i].setup(fs)
	if err := fs.Parse(args[1:]); err != nil {
		return errUsage
	}
	if fs.NArg() > 0 && !slices.Contains([]string{"apart", "supervise"}, all[i].name) {
		return fmt.Errorf("%s takes no arguments, only flags: %q", all[i].name, fs.Args())
	}

	root, err := lab.FindRoot()
	if err != nil && all[i].name != "registry" { // the registry also runs outside a clone
		return err
	}

	l, err := lab.Open(root)
	if err != nil {
		return err
	}

	l.Out = os.Stdout
	return do(ctx, l)
}

func usage(all []command) error {
	fmt.Fprintln(os.Stderr, "usage: lab COMMAND [flags]")
	for _, c := range all {
		fmt.Fprintf(os.Stderr, "  %-11s %s\n", c.name, c.help)
	}
	return errUsage
}

func commands() []command {
	return []command{
		{"up", "create hosts that each run shoald, without a swarm; replaces any existing lab", upCmd},
		{"down", "remove the machine's lab", downCmd},
		{"kill", "power off a host: cut its link, then kill its processes", hostCmd((*lab.Lab).Kill, "is off")},
		{"start", "boot a host with its data, or restart its dead shoald", hostCmd((*lab.Lab).Start, "is up")},
		{"cut", "cut a host's link", hostCmd((*lab.Lab).Cut, "has no link")},
		{"heal", "restore a host's link", hostCmd((*lab.Lab).Heal, "has its link")},
		{"impair", "make a host's link lossy, slow, filtered or narrow; without a flag, whole again", impairCmd},
		{"redial", "give the router of a home another public address", redialCmd},
		{"dockers", "start Debian's dockerd beside each shoald, as one swarm; print their sockets", dockerSwarmCmd},
		{"dockerd", "start dockerd on one host", hostCmd((*lab.Lab).StartDocker, "runs dockerd")},
		{"shell", "open a shell on a host; 0 is the outside client", shellCmd},
		{"status", "list the hosts and their state", statusCmd},
		{"env", "print shell commands that point shoal and docker at a host", envCmd},
		{"quickstart", "deploy the example on a new lab, and print its address and the console's", quickstartCmd},
		{"console", "print a new link to the console of the first host", consoleCmd},
		{"forward", "serve a published port on 127.0.0.1 (started by quickstart)", forwardCmd},
		{"apart", "run a command whose labs are its own: lab apart go test ./test/e2e/network -run TestEdge", apartCmd},
		{"supervise", "be the first process of such a command (started by apart)", superviseCmd},
		{"images", "build the registry's images as OCI layouts", imagesCmd},
		{"software", "build images of nginx, Redis, PostgreSQL, MariaDB and WordPress", softwareCmd},
		{"registry", "serve the images over HTTP (started by up)", registryCmd},
	}
}

func upCmd(fs *flag.FlagSet) action {
	nodes := fs.Int("nodes", 3, "number of hosts")
	level := fs.String("log-level", "info", "log level of the daemons: debug, info, warn or error")

	var homes [][]int
	fs.Func("home", "put these `hosts` behind one NAT router, as in 2,3; may be repeated", func(list string) error {
		var hosts []int
		err := json.Unmarshal([]byte("["+list+"]"), &hosts)
		homes = append(homes, hosts)
		return err
	})

	return func(ctx context.Context, l *lab.Lab) error {
		start := time.Now()
		if err := l.Up(ctx, lab.Options{Nodes: *nodes, LogLevel: *level, Homes: homes}); err != nil {
			return err
		}
		if err := printStatus(ctx, l); err != nil {
			return err
		}

		fmt.Printf("Registry http://%s; client 198.18.0.250 in namespace %s. (%.1f s)\n",
			lab.Registry, lab.ClientNamespace, time.Since(start).Seconds())
		return nil
	}
}

func downCmd(*flag.FlagSet) action {
	return func(ctx context.Context, l *lab.Lab) error { return l.Down(ctx) }
}

// hostCmd returns the setup of a subcommand that calls do for one host and then prints done.
func hostCmd(do func(*lab.Lab, context.Context, int) error, done string) func(*flag.FlagSet) action {
	return func(fs *flag.FlagSet) action {
		n := fs.Int("node", 0, "number of the host")
		return func(ctx context.Context, l *lab.Lab) error {
			if *n == 0 {
				return fmt.Errorf("which host? -node N, or NODE=N with make")
			}
			if err := do(l, ctx, *n); err != nil {
				return err
			}

			fmt.Printf("node%d %s\n", *n, done)
			return nil
		}
	}
}

func impairCmd(fs *flag.FlagSet) action {
	var imp lab.Impairment
	fs.IntVar(&imp.Loss, "loss", 0, "percentage of packets to drop")
	fs.StringVar(&imp.Rate, "rate", "", "limit of the traffic to the host, as in 4mbit")
	fs.IntVar(&imp.ClosedPort, "close", 0, "UDP port to which nothing reaches the host, as in 4789")
	fs.IntVar(&imp.MTU, "mtu", 0, "size above which UDP packets vanish, as in 1400")
	n := fs.Int("node", 1, "number of the host")
	return func(ctx context.Context, l *lab.Lab) error { return l.ImpairLink(ctx, *n, imp) }
}

func redialCmd(fs *flag.FlagSet) action {
	home := fs.Int("home", 1, "number of the home")
	addr := fs.String("addr", "198.18.0.201", "the router's new address")
	return func(ctx context.Context, l *lab.Lab) error { return l.Redial(ctx, *home, *addr) }
}

func shellCmd(fs *flag.FlagSet) action {
	n := fs.Int("node", 1, "number of the host; 0 is the outside client")
	return func(ctx context.Context, l *lab.Lab) error {
		name := "client"
		vars := os.Environ()
		if *n > 0 {
			h := l.Host(*n)
			if _, err := os.Stat(h.Config); err != nil {
				return fmt.Errorf("no host %d: make lab NODES=3 makes hosts 1 to 3", *n)
			}

			name = h.Name
			vars = append(vars, "DOCKER_HOST=unix://"+h.Socket)
		}

		sh := []string{"sh", "-i"}
		if _, err := exec.LookPath("bash"); err == nil {
			sh = []string{"bash", "--norc", "-i"}
		}

		cmd := l.Command(ctx, *n, sh...)
		vars = append(vars, "PS1="+name+`:\w\$ `, "PATH="+filepath.Join(l.Root, "bin")+":"+os.Getenv("PATH"))
		program, err := exec.LookPath(cmd.Path)
		if err != nil {
			return err
		}

		// Replace this process, so that the shell receives the terminal's signals.
		return syscall.Exec(program, cmd.Args, vars)
	}
}

func statusCmd(*flag.FlagSet) action { return printStatus }

func printStatus(ctx context.Context, l *lab.Lab) error {
	all, err := l.Status(ctx)
	if err != nil {
		return err
	}

	if len(all) == 0 {
		fmt.Println("no lab: make lab NODES=3 makes one")
		return nil
	}

	w := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, "HOST\tADDRESS\tSTATE\tSHOALD\tSOCKET")
	for _, s := range all {
		pid := "-"
		if s.PID != 0 {
			pid = fmt.Sprint(s.PID)
		}

		socket, err := filepath.Rel(l.Root, s.Host.Socket)
		if err != nil {
			return err
		}

		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", s.Host.Name, s.Host.Addr, s.State, pid, socket)
	}

	return w.Flush()
}

func envCmd(fs *flag.FlagSet) action {
	n := fs.Int("node", 1, "number of the host")
	return func(_ context.Context, l *lab.Lab) error {
		fmt.Printf("export DOCKER_HOST=%s\nexport PATH=%s:$PATH\n",
			shellQuote("unix://"+l.Host(*n).Socket), shellQuote(filepath.Join(l.Root, "bin")))
		return nil
	}
}

// shellQuote quotes s as one shell word.
func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

func quickstartCmd(*flag.FlagSet) action {
	return func(ctx context.Context, l *lab.Lab) error {
		_, err := l.Quickstart(ctx)
		return err
	}
}

func consoleCmd(*flag.FlagSet) action {
	return func(ctx context.Context, l *lab.Lab) error {
		link, err := l.StartConsole(ctx)
		if err != nil {
			return err
		}

		fmt.Println(link)
		return nil
	}
}

func forwardCmd(fs *flag.FlagSet) action {
	port := fs.String("port", "8080", "the published `port`")
	return func(ctx context.Context, l *lab.Lab) error { return l.Forward(ctx, *port) }
}

func imagesCmd(fs *flag.FlagSet) action {
	hello := fs.String("hello", filepath.Join("bin", "hello"), "`path` of the hello binaries, without -1 or -2")
	busybox := fs.String("busybox", "/bin/busybox", "path of a static busybox")
	return func(_ context.Context, l *lab.Lab) error {
		var all []images.Image
		for _, v := range []string{"1", "2"} {
			i, err := images.Hello(v, *hello+"-"+v)
			if err != nil {
				return err
			}

			all = append(all, i)
		}

		i, err := images.Busybox(*busybox)
		if err != nil {
			return err
		}

		for _, i := range append(all, i) {
			if err := images.Write(filepath.Join(l.Root, l.Images), i); err != nil {
				return fmt.Errorf("image %s: %w", i.Name, err)
			}
		}

		return nil
	}
}

func softwareCmd(fs *flag.FlagSet) action {
	set := fs.String("set", string(images.Usual), "the images to build: usual, long or trixie")
	return func(ctx context.Context, l *lab.Lab) error {
		return images.WriteSoftware(ctx, filepath.Join(l.Root, lab.Software), images.Set(*set), func(image string) {
			fmt.Println("Building the image", image)
		})
	}
}

func registryCmd(fs *flag.FlagSet) action {
	addr := fs.String("listen", lab.Registry, "`address` to listen on")
	dir := fs.String("images", filepath.Join("bin", "images"), "directory of the OCI layouts")
	pidfile := fs.String("pidfile", "", "write the process ID to this file")
	withAuthority := fs.Bool("authority", false, "also serve ACME and DNS, for the edge")
	return func(ctx context.Context, l *lab.Lab) error {
		if *pidfile != "" {
			if err := lab.WritePIDFile(*pidfile); err != nil {
				return err
			}
		}

		if *withAuthority {
			if err := startAuthority(ctx, l); err != nil {
				return err
			}
		}

		return l.ServeRegistry(ctx, *addr, *dir)
	}
}
