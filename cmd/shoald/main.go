// Command shoald is Shoal's daemon: the Engine API, the container engine, the agent and, on managers, the control
// plane. It loads the configuration from flags and daemon.json and runs the node.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/teardown"
	"shoal.dev/shoal/internal/lib/timerslack"
	"shoal.dev/shoal/internal/network/dnsprocess"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/node/config"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "shoald:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	// The daemon re-executes itself to mount volumes from network servers, and to run the DNS server.
	if len(args) == 1 && args[0] == volume.MountHelperArg {
		return volume.RunMountHelper(os.Stdin)
	}

	if len(args) == 1 && args[0] == dnsprocess.Arg {
		return dnsprocess.Run()
	}

	// An installation, or a doctor without a daemon, asks whether this very program's rules load.
	if len(args) == 1 && args[0] == node.KernelTrialArg {
		return json.NewEncoder(os.Stdout).Encode(node.TryKernel(context.Background()))
	}

	if len(args) > 0 && args[0] == teardown.Command {
		return runTeardown(args[1:])
	}

	cmd, err := config.ParseCommandLine(args)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}

	if cmd.ShowVersion {
		fmt.Println("shoald version", release.Version())
		return nil
	}

	load := func() (config.Config, error) { return node.LoadConfig(cmd) }
	cfg, err := load()
	if err != nil {
		return err
	}

	if cmd.ValidateOnly {
		for _, w := range cfg.Warnings() {
			fmt.Fprintln(os.Stderr, "WARNING:", w)
		}

		fmt.Println("configuration OK")
		return nil
	}

	var level slog.LevelVar
	level.Set(cfg.Level())
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: &level}))

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()

	hup := make(chan os.Signal, 1)
	signal.Notify(hup, syscall.SIGHUP)

	timerslack.Raise()
	return node.Run(ctx, cfg, release.Version(), log, node.Reloader{Signals: hup, Load: load, Level: &level})
}
