// Command edge measures the CPU time and memory of shoal-edge beside Caddy, nginx and HAProxy. It runs from the root
// of the repository, after `make build`.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"shoal.dev/shoal/bench"
)

func main() {
	runs := flag.Int("runs", 3, "number of runs per proxy")
	flag.Parse()

	if err := run(*runs); err != nil {
		fmt.Fprintln(os.Stderr, "edge:", err)
		os.Exit(1)
	}
}

func run(runs int) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	bin, err := filepath.Abs("bin")
	if err != nil {
		return err
	}

	r := &bench.Report{Command: fmt.Sprint("edge -runs ", runs), When: time.Now(), Machine: bench.ThisMachine()}
	if err := bench.MeasureEdge(ctx, bin, runs, r); err != nil {
		return err
	}

	return r.Print(os.Stdout)
}
