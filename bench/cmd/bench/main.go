// Command bench benchmarks Shoal in a temporary lab, prints the figures and saves them as JSON.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/bench"
	"shoal.dev/shoal/internal/lib/release/devbuild"
	"shoal.dev/shoal/lab"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	runs := flag.Int("runs", 5, "number of runs per measurement")
	only := flag.String("only", "", "run only the measurements that match this `expression`: "+
		strings.Join(bench.Names(), ", "))
	runtimes := flag.String("runtimes", "", "measure Shoal once with each of these comma-separated OCI `runtimes`")
	bases := flag.String("base", "", "also measure the builds of Shoal in these comma-separated `directories`")
	peer := flag.Bool("peer", true, "also measure the newest Docker that Debian has, from bin/docker-testing")
	systemd := flag.Bool("systemd", false, "boot the hosts with Debian 13's systemd, and take the peers from there")
	results := flag.String("results", filepath.Join("bench", "results"), "`directory` for the JSON report")
	keep := flag.Bool("keep", false, "leave the last lab up")
	flag.Parse()

	o := bench.Options{Runs: *runs, Out: os.Stderr, Systemd: *systemd}
	if *only != "" {
		o.Only, err = regexp.Compile(*only)
		if err != nil {
			return err
		}
	}

	o.Sides, err = shoalSides(splitList(*runtimes), splitList(*bases))
	if err != nil {
		return err
	}

	if err := os.Setenv(lab.DockerEnv, lab.DockerTesting); err != nil {
		return err
	}

	root, err := lab.FindRoot()
	if err != nil {
		return err
	}

	l, err := lab.Open(root)
	if err != nil {
		return err
	}
	if err := l.CheckBuilt(); err != nil {
		return err
	}
	if err := devbuild.Refuse(filepath.Join(root, "bin", "shoald")); err != nil {
		return err
	}

	readPeerVersion := l.DockerVersion
	if *systemd {
		readPeerVersion = l.SystemdDockerVersion
		controllers, err := lab.CgroupV2Controllers()
		if err != nil {
			return err
		}

		fmt.Printf("The hosts have systemd and cgroup v2, with the controllers %v.\n", controllers)
	}

	if *peer {
		version, err := readPeerVersion(ctx)
		if err != nil {
			return fmt.Errorf("%w (with -peer=false Shoal is measured alone)", err)
		}

		o.Sides = append(o.Sides, bench.Side{Name: "Docker " + version, Daemon: l.Dockerd()})
	}

	if *peer && *systemd {
		version, err := l.PodmanVersion(ctx)
		if err != nil {
			return err
		}

		o.Sides = append(o.Sides,
			bench.Side{Name: "Podman " + version, Daemon: l.Podman(), Kind: bench.PlainEngine},
			bench.Side{Name: "crun alone", Kind: bench.BareRuntime})
	}

	if !*keep {
		defer func() {
			if derr := l.Down(context.WithoutCancel(ctx)); err == nil {
				err = derr
			}
		}()
	}

	r := &bench.Report{
		Command: "bench " + strings.Join(os.Args[1:], " "),
		When:    time.Now(),
		Machine: bench.ThisMachine(),
	}
	for _, side := range o.Sides {
		if side.Daemon == "" && side.Kind == bench.Orchestrator {
			r.Subjects = append(r.Subjects, side.Name)
		}
	}

	interrupted := bench.Run(ctx, l, o, r)
	if err := r.Print(os.Stdout); err != nil {
		return err
	}
	if interrupted != nil { // partial results are printed but not saved
		return interrupted
	}

	file, err := r.Save(*results)
	if err != nil {
		return err
	}

	fmt.Println("\nsaved to", file)
	if len(r.Failed) > 0 {
		return fmt.Errorf("%d measurements failed", len(r.Failed))
	}

	return nil
}

// shoalSides returns a side for this build with each runtime, and one for each directory with another build.
func shoalSides(runtimes, bases []string) ([]bench.Side, error) {
	var sides []bench.Side
	for _, runtime := range runtimes {
		sides = append(sides, bench.Side{Name: "Shoal, " + runtime, Runtime: runtime})
	}

	if len(sides) == 0 {
		sides = []bench.Side{{Name: "Shoal"}}
	}

	for _, dir := range bases {
		daemon, err := filepath.Abs(filepath.Join(dir, "shoald"))
		if err != nil {
			return nil, err
		}
		if _, err := os.Stat(daemon); err != nil {
			return nil, fmt.Errorf("-base: %w; name the bin directory of a clone after make build", err)
		}
		if err := devbuild.Refuse(daemon); err != nil {
			return nil, fmt.Errorf("-base: %w", err)
		}

		sides = append(sides, bench.Side{Name: dir, Daemon: daemon})
	}

	return sides, nil
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}
