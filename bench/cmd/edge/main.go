// Command edge measures the CPU time and memory of shoal-edge beside another build of it, Caddy, nginx and HAProxy. It
// runs from the root of the repository, after `make build`.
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
)

func main() {
	o := bench.EdgeOptions{Proxies: new(regexp.Regexp), Loads: new(regexp.Regexp)}
	all := regexp.MustCompile("")
	flag.IntVar(&o.Runs, "runs", 3, "number of runs")
	flag.StringVar(&o.Base, "base", "", "also measure the shoal-edge in this `directory`, such as bin/previous/bin")
	flag.TextVar(o.Proxies, "proxies", all, "measure only the proxies whose names match this `regexp`")
	flag.TextVar(o.Loads, "loads", all, "send only the loads whose names match this `regexp`")
	isDaemon := flag.Bool("daemon", false, "stand in for shoald; the benchmark starts itself with this")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	if *isDaemon {
		err = runDaemon(ctx, flag.Arg(0), flag.Arg(1))
	} else {
		err = run(ctx, o)
	}
	stop()

	if err != nil {
		fmt.Fprintln(os.Stderr, "edge:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o bench.EdgeOptions) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	root, err := os.Getwd()
	if err != nil {
		return err
	}

	o.Daemon = []string{self, "-daemon"}
	o.Bin = filepath.Join(root, "bin")
	if o.Base != "" && !filepath.IsAbs(o.Base) {
		o.Base = filepath.Join(root, o.Base)
	}

	if err := devbuild.Refuse(filepath.Join(o.Bin, "shoal-edge"), filepath.Join(o.Base, "shoal-edge")); err != nil {
		return err
	}

	command := strings.Join(append([]string{"edge"}, os.Args[1:]...), " ")
	r := &bench.Report{Command: command, When: time.Now(), Machine: bench.ThisMachine()}
	if err := bench.MeasureEdge(ctx, o, r); err != nil {
		return err
	}

	return r.Print(os.Stdout)
}
