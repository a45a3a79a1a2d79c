// Command shoal-buildkit runs BuildKit for shoald, which starts it for a build and ends it when it is idle.
package main

import (
	"fmt"
	"log/slog"
	"os"

	"shoal.dev/shoal/internal/engine/builder/child"
	"shoal.dev/shoal/internal/engine/containerd/liblog"
	"shoal.dev/shoal/internal/lib/release"
)

func main() {
	if len(os.Args) == 2 && os.Args[1] == "--version" {
		fmt.Println("shoal-buildkit", release.Version())
		return
	}

	// The daemon gives it a PID namespace of its own.
	if os.Getpid() != 1 {
		fmt.Fprintln(os.Stderr, `shoal-buildkit: shoald starts this program; to build an image, run "shoal build"`)
		os.Exit(1)
	}

	liblog.Redirect(slog.New(slog.NewTextHandler(os.Stderr, nil)).With("process", "buildkit"))
	if err := child.Run(); err != nil {
		fmt.Fprintln(os.Stderr, "shoal-buildkit:", err)
		os.Exit(1)
	}
}
